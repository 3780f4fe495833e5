"""What the relay does between two runs of retention, and an audit inside a test's transaction."""

from sqlalchemy import text

from accounting.audit.archives import check_archives
from accounting.audit.run import CHECKS
from tests.integration.accounting.audit.signing_relay import a_relay
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.events import register_signers
from workers.relay.anchor import extend_chain, sign_and_export_head
from workers.relay.sealed_messages import drop_what_is_sealed


def sign_chain(harness):
    """Chain everything that is committed, and sign the head."""
    relay = a_relay(harness, None)
    latest = harness.value("SELECT CAST(pg_current_xact_id() AS text)")
    is_chained = "SELECT least(chained_below, records_below) > CAST(:latest AS xid8) FROM chain_progress"

    def extended():
        extend_chain(relay)
        return harness.value(is_chained, latest=latest)

    # Transaction ids are the server's, so another test's open transaction delays the chain.
    wait_until(extended, timeout_s=120)
    sign_and_export_head(relay)


def catch_up(harness):
    """Deliver the outbox, drop encrypted payloads, and sign the chain."""
    with harness.engine.begin() as connection:
        register_signers(connection)
    harness.execute("UPDATE outbox SET published_at = clock_timestamp() WHERE published_at IS NULL")
    drop_what_is_sealed(harness.engine)
    sign_chain(harness)


def failing(connection, *names):
    """Return those of the named checks that fail, and the failing checks of archives."""
    broken = {
        check.name
        for check in CHECKS
        if check.name in names
        and connection.scalar(text(f"SELECT bool_or(broken IS NOT FALSE) FROM ({check.statement}) AS items"))
    }
    return broken | {finding.check.name for finding in check_archives(connection) if not finding.ok}
