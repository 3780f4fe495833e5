import pytest

from tests.integration.holdfast.office.bank.marketplace import (
    Marketplace,
    RestartableBank,
    open_connector,
)


@pytest.fixture
def market(clock, cli, make_harness, engine, tmp_path):
    connector = open_connector(engine, tmp_path)
    harness = make_harness(RestartableBank(connector))
    yield Marketplace(connector, harness, cli, clock)
    connector.kept.close()
    # The next test's connector has not seen this one's transfers.
    harness.delayed.clear()
    harness.execute("DELETE FROM payout_pauses; DELETE FROM shortfall_pauses")
