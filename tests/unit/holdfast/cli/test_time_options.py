"""A date is accepted wherever a time is."""

from datetime import UTC, datetime

import pytest
import typer

from holdfast.cli.options import parse_instant


def test_a_date_means_midnight_utc():
    midnight = datetime(2026, 11, 23, tzinfo=UTC)
    assert parse_instant("2026-11-23") == parse_instant("2026-11-23T01:00:00+01:00") == midnight


@pytest.mark.parametrize("text", ["2026-02-30", "20261123", "2026-11-23T08:00:00", "23.11.2026", ""])
def test_an_impossible_or_ambiguous_time_is_bad_usage(text):
    with pytest.raises(typer.BadParameter, match="2026-11-23 for 00:00 UTC"):
        parse_instant(text)
