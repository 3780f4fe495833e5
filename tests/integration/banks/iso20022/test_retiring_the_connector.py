"""`holdfast bank retire-connector` frees recovery from a connector that has been replaced."""

import pytest

from accounting.errors import CommandFailed
from banks.iso20022.lock import ConnectorLock
from holdfast.office.bank.connector_commands import RetireConnector
from tests.workflow_support.commands import execute

_LAST_ACTION = """SELECT details FROM operator_actions WHERE action = 'connector_retired'
                  ORDER BY action_id DESC LIMIT 1"""


@pytest.fixture(autouse=True)
def _journal(connector):
    connector.execute("INSERT INTO connector.journal (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    yield
    connector.execute("DELETE FROM forgotten; DELETE FROM connector.journal")


def retire(harness, **options):
    return execute(harness, RetireConnector(why="replaced", **options))


def lose_data(connector):
    connector.execute("""
        INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, server)
        VALUES (gen_random_uuid(), now() - interval '1 hour', now(), '{}')
    """)


def test_recovery_does_not_wait_for_a_retired_connector(connector, harness):
    retire(harness)
    lose_data(connector)
    assert connector.query("SELECT since FROM unproven_losses") == []


def test_second_run_records_nothing(harness):
    retire(harness)
    count = harness.value("SELECT count(*) FROM operator_actions")
    retire(harness)
    assert harness.value("SELECT count(*) FROM operator_actions") == count


def test_running_connector_is_not_retired_even_by_force(connector, harness):
    lock = ConnectorLock(connector.engine, "haus")
    lock.hold()
    with pytest.raises(CommandFailed, match="the connector is running"):
        retire(harness, force=True)
    connector.end_lock_session()
    lock._session.invalidate()
    assert connector.query("SELECT bank_id FROM connector.journal") == ["haus"]


def test_pending_payment_needs_force(connector, harness):
    connector.pay("w-1")
    with pytest.raises(CommandFailed, match="1 of its payments are pending"):
        retire(harness)
    assert connector.query("SELECT bank_id FROM connector.journal") == ["haus"]
    retire(harness, force=True)
    assert harness.value(_LAST_ACTION)["pending_payments"] == 1


def test_unconfirmed_data_loss_needs_force(connector, harness):
    lose_data(connector)
    with pytest.raises(CommandFailed, match="unconfirmed after a data loss"):
        retire(harness)
    assert len(connector.query("SELECT since FROM unproven_losses")) == 1
    retire(harness, force=True)
    assert harness.value(_LAST_ACTION)["unconfirmed_losses"] == 1
    assert connector.query("SELECT since FROM unproven_losses") == []
