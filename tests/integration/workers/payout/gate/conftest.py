import pytest

from banks.iso20022.profile import read_profile
from tests.integration.workers.payout.gate.market import Market
from tests.workflow_support.iso_connector import PROFILE, Connector


@pytest.fixture
def market(harness, tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE)
    connector = Connector(harness.engine, read_profile(tmp_path / "bank.toml"))
    connector.empty_journal()
    yield Market(harness, connector)
    connector.kept.close()
    # They would stop the next test's payouts.
    harness.execute("DELETE FROM payout_pauses; DELETE FROM shortfall_pauses")
    harness.execute("DELETE FROM forgotten")
