"""Which periods an outage prolongs. It lasts from 10:00 to 12:00, and its wait until 14:00."""

from datetime import UTC, datetime

import pytest

from ledger.outage_waits import OutageWaits


def at(hour):
    return datetime(2027, 1, 5, hour, tzinfo=UTC)


@pytest.mark.parametrize(("hour", "extended"), [(9, 9), (10, 14), (13, 14), (14, 14), (15, 15)])
def test_period_that_would_end_in_an_outage_or_its_wait_ends_after_it(hour, extended):
    assert OutageWaits(((at(10), at(14)),)).extend(at(hour)) == at(extended)
