"""
With manual banking, a stop works until an operator downloads the payment file; afterwards it warns the
signer.
"""

import re
from decimal import Decimal

import pytest

from banks.iso20022.payments.take_store import find_taken_file, find_waiting_payments
from tests.integration.workers.payout.gate.market import EVERYTHING
from tests.integration.workers.payout.gate.stops import STOPS
from tests.workflow_support.takes import switch, take

# The other stops catch every transfer, so the download is refused.
OF_SOME = [name for name, stop in STOPS.items() if stop.caught != EVERYTHING]


@pytest.fixture
def market(market):
    switch(market.connector, by_hand=True)
    market.connect()
    market.with_every_kind().submit()
    yield market
    market.harness.execute("DELETE FROM connector.calendars")


def amounts_in(files):
    amounts = [amount for file in files for amount in re.findall('Ccy="EUR">(.*?)<', file.content)]
    return sorted(int(Decimal(amount) * 100) for amount in amounts)


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("name", OF_SOME)
def test_stopped_payment_is_left_off_the_to_do_list_and_downloaded_file(market, name):
    stop = STOPS[name]
    stop.make(market)
    with market.harness.engine.connect() as connection:
        assert find_waiting_payments(connection).sums == {"EUR": sum(EVERYTHING - stop.caught)}
    assert amounts_in(take(market.harness, market.connector)) == sorted(EVERYTHING - stop.caught)
    if stop.lift is not None:
        stop.lift(market)
        market.run_all()
        assert amounts_in(take(market.harness, market.connector)) == sorted(stop.caught)
    assert market.violations() == []


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("name", ["freeze", "pause", "unverify", "reset", "chargeback", "removal"])
def test_stop_after_the_download_warns_the_signer_and_fails_no_transfer(market, name):
    stop = STOPS[name]
    [download] = take(market.harness, market.connector)
    stop.make(market)
    market.run_all()
    with market.harness.engine.connect() as connection:
        assert find_taken_file(connection, download.taken.file).stopped == len(stop.caught)
    assert market.failures() == []
