"""Wherever a retention run is stopped, it deletes only rows that are verified, archived and chained."""

from contextlib import contextmanager

import pytest
from sqlalchemy import event, text
from sqlalchemy.exc import DBAPIError

from accounting.actions.store import Action, record_actions
from accounting.audit.archives import ArchiveFolder, check_files
from accounting.audit.inbox_signatures import prove_inbox
from accounting.errors import CommandFailed
from accounting.retention import store
from accounting.retention.archive import list_files
from accounting.retention.horizon_store import Kind
from accounting.retention_runs.archiving import apply_retention
from tests.integration.accounting.retention.retention_support import catch_up, sign_chain
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    in_one_message,
    order_data,
    order_paid,
)
from workers.webhooks import store as webhooks
from workers.webhooks.intake import check_for_missed, record_events

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("archive")


@pytest.fixture
def run(harness, folder):
    """Return a function that applies retention to all that existed at the last call of its `age`."""
    harness.platform(harness.a_shop())
    cutoffs = {}

    def apply(kinds=tuple(Kind), **more):
        chosen = {kind: cutoffs[kind] for kind in kinds}
        return apply_retention(harness.engine, harness.vault, folder, chosen, connections=1, **more)

    def age(keep_outbox="false"):
        catch_up(harness)
        harness.execute(f"DELETE FROM outbox WHERE shop_id IS NOT NULL AND NOT ({keep_outbox})")
        cutoffs.update(dict.fromkeys(Kind, harness.value("SELECT clock_timestamp()")))
        # Only what is older than the newest signed link is archived.
        harness.execute("SELECT note_full_audit(0, true)")
        sign_chain(harness)

    apply.age = age
    return apply


@contextmanager
def _dying_at(harness, change):
    """Make a statement fail, which ends the run as a crash would."""
    harness.execute(
        "CREATE FUNCTION die() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'died'; END $$"
    )
    harness.execute(f"CREATE TRIGGER die AFTER {change} FOR EACH STATEMENT EXECUTE FUNCTION die()")
    try:
        with pytest.raises(DBAPIError, match="died"):
            yield
    finally:
        harness.execute("DROP FUNCTION die CASCADE")


def _released(harness, shop):
    return harness.value("SELECT count(*) FROM events WHERE (shop_id, type) = (:s, 'hold.released')", s=shop)


def _file_findings(harness, folder):
    with harness.engine.connect() as connection:
        return check_files(connection, ArchiveFolder(folder, list_files(folder))).examples


def test_retention_deletes_no_unarchived_rows_despite_crashes_and_damaged_archive_files(harness, run, folder):
    shop = harness.a_shop()
    harness.released_order(shop)
    harness.released_order(shop)
    run.age()
    with _dying_at(harness, "INSERT ON archives"):
        run()
    assert _file_findings(harness, folder) == ()
    archived = run(rows_a_file=2).archived
    with harness.engine.connect() as connection:
        pending = store.find_pending(connection)
    events = next(run for run in pending if run.kind is Kind.EVENTS)
    messages = [run for run in pending if run.kind is Kind.MESSAGES]
    assert len(messages) > 1
    # As after a crash between the commit and the rename.
    (folder / events.name).rename(folder / events.hidden_name)
    assert _file_findings(harness, folder) == ()

    unsigned = run()
    assert (unsigned.removed, unsigned.waiting) == ({}, archived)
    assert [path.name for path in folder.glob(".*")] == []
    sign_chain(harness)
    with _dying_at(harness, "DELETE ON events"):
        run()
    assert _released(harness, shop) == 2

    damaged = folder / messages[0].name
    content = damaged.read_bytes()
    damaged.write_bytes(content[:-1])
    partial = run(kinds=[Kind.MESSAGES, Kind.INBOX])
    assert (partial.removed, partial.problems) == ({}, [f"{damaged.name} was changed"])
    for retention_run in (events, *messages):
        (folder / retention_run.name).unlink()
    scans = []

    def count_scan(_connection, _cursor, statement, *_):
        scans.extend([statement] if "FROM signed_messages AS r" in statement else [])

    event.listen(harness.engine, "before_cursor_execute", count_scan)
    rewritten = run(kinds=[Kind.EVENTS, Kind.MESSAGES, Kind.INBOX])
    event.remove(harness.engine, "before_cursor_execute", count_scan)
    assert rewritten.removed == {}
    assert len(rewritten.problems) == 1 + len(messages)
    assert len(scans) == 1
    assert damaged.read_bytes() == content
    assert run().removed == archived
    assert _released(harness, shop) == 0
    assert _file_findings(harness, folder) == ()


def test_retention_refuses_to_run_concurrently_or_after_a_failed_audit(harness, run, folder):
    shop = harness.a_shop()
    harness.released_order(shop)
    run.age()
    files = list_files(folder)
    with harness.engine.begin() as other:
        assert store.try_lock(other)
        with pytest.raises(CommandFailed, match="another `holdfast retention run` is active"):
            run()
    harness.execute("UPDATE payments SET buyer_id = 'eve' WHERE shop_id = :shop", shop=shop)
    with pytest.raises(
        CommandFailed, match=r"the audit fails, .* not hold: \w.* \(rows_say_what_was_signed\)"
    ):
        run()
    harness.execute("UPDATE payments SET buyer_id = 'b-1' WHERE shop_id = :shop", shop=shop)
    assert list_files(folder) == files


def test_events_stay_while_a_shop_or_the_outbox_needs_them(harness, run):
    behind = harness.a_shop()
    recent = harness.a_shop()
    harness.released_order(behind)
    harness.released_order(recent)
    run.age(keep_outbox=f"shop_id = '{recent}' OR shop_id = '{behind}'")
    harness.execute("UPDATE outbox SET published_at = NULL WHERE shop_id = :shop", shop=behind)
    run([Kind.EVENTS])
    sign_chain(harness)
    assert run([Kind.EVENTS]).waiting[Kind.EVENTS] >= 2
    harness.execute("DELETE FROM outbox WHERE shop_id IS NOT NULL")
    run([Kind.EVENTS])
    assert _released(harness, behind) == 1
    assert _released(harness, recent) == 0


def test_events_stay_while_a_webhook_endpoint_needs_them(harness, run):
    failing = harness.a_shop()
    unread = harness.a_shop()
    for shop in (failing, unread):
        harness.released_order(shop)
        with harness.engine.begin() as connection:
            webhooks.write_endpoint(connection, shop, webhooks.Endpoint("https://shop.example.com/"))
            webhooks.reset_state(connection, shop)
            record_actions(
                connection,
                [Action(operator="ada", action="shop_webhook_set", subject=shop, why="", details={})],
            )
    run.age()
    events = harness.execute("SELECT event_id FROM events WHERE shop_id = :shop", shop=failing)
    record_events(harness.engine, failing, [row.event_id for row in events])
    check_for_missed(harness.engine, failing)
    run([Kind.EVENTS])
    sign_chain(harness)
    run([Kind.EVENTS])
    assert _released(harness, failing) == 1
    assert _released(harness, unread) == 1
    # Its queue is found empty, so its events were delivered.
    check_for_missed(harness.engine, unread)
    run([Kind.EVENTS])
    assert _released(harness, failing) == 1
    assert _released(harness, unread) == 0


def test_audit_accepts_a_partly_deleted_batch_but_detects_forged_event_id(harness, run):
    shop = harness.a_shop()
    order = order_data()
    first = order_paid(shop, order)
    credit = bank_credited(credit_data(order))
    new = order_paid(shop)
    harness.send_orders(first)
    harness.send_bank_events(credit)
    run.age()
    harness.send_orders(*in_one_message(first, new))
    reusing = bank_debited(debit_data(order), event_id=credit.envelope.id)
    harness.send_bank_events(*in_one_message(reusing, bank_debited(debit_data(order_data()))))
    run()
    sign_chain(harness)
    run()
    ids = [first.envelope.id, credit.envelope.id]
    assert harness.execute("SELECT FROM inbox WHERE event_id = ANY(:ids)", ids=ids) == []
    with harness.engine.connect() as connection:
        assert prove_inbox(connection).broken == ()
        forged = text("UPDATE inbox SET event_id = 'forged' WHERE event_id = :id")
        connection.execute(forged, {"id": new.envelope.id})
        assert any(new.envelope.id in fault for fault in prove_inbox(connection).broken)


def test_an_event_refused_for_reusing_an_id_stays_refused(harness, run):
    shop = harness.a_shop()
    first = order_paid(shop)
    held = harness.send_orders(first)
    run.age()
    run()
    reusing = order_paid(shop, event_id=first.envelope.id)
    refused = harness.send_orders(reusing)
    assert [event.data["reason"] for event in refused] == ["conflicting_duplicate"]
    sign_chain(harness)
    assert run().waiting == {}
    assert harness.send_orders(reusing) == refused
    assert harness.send_orders(first) == held
