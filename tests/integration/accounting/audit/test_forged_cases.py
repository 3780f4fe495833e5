"""The audit passes card cases in every state, and finds each forged notice, case and freeze."""

from types import SimpleNamespace

import pytest
from sqlalchemy import text

from accounting.audit.inbox_signatures import prove_inbox
from holdfast.office.shops.commands import SuspendShop
from ledger.ids import key_id
from tests.integration.accounting.audit.corruptions import violations
from tests.integration.accounting.retention.retention_support import catch_up
from tests.workflow_support.cards import CardShop, audit_findings, line, notice_reported
from tests.workflow_support.events import dispute_opened, dispute_resolved, order_paid, refund_requested
from tests.workflow_support.harness import Harness, database_engine

A = {"a": 6_000}
B = {"b": 4_000}
SIGNED = "notices_were_signed"
CASES = "cases_follow_their_notices"
FREEZES = "freezes_follow_their_cases"
ROWS = "events_have_their_rows"
LOSSES = "card_losses_count_once"
EFFECTS = "effects_come_from_events"


def cart(shop, order_id, *notices):
    """Return a paid order of A and B with a case of its own id; each notice is a state and its shares."""
    order = shop.order(order_id=order_id, splits=A | B)
    shop.settle(line("payment", order))
    report(shop, order, *notices)
    return order


def report(shop, order, *notices):
    for state, shares in notices:
        shop.notify(order, order["order_id"], state, sum((shares or A | B).values()), shares=shares)


def _freezes(shop):
    send = shop.harness.send_buyer_requests
    # The second is a repeat under another event id.
    cart(shop, "open", ("dispute open", A), ("dispute open", A))
    cart(shop, "won", ("dispute open", A), ("dispute won", None))
    cart(shop, "moved", ("dispute open", None), ("dispute open", A), ("dispute open", B))
    escalated = cart(shop, "escalated", ("inquiry open", A), ("inquiry ended", A))
    shop.release(escalated)
    report(shop, escalated, ("dispute open", A))
    cart(shop, "resolved", ("dispute open", None), ("dispute open", A))
    freeze = shop.harness.value(
        "SELECT dispute_id FROM disputes WHERE (case_id, state) = ('resolved', 'open')"
    )
    assert "dispute.accepted" in [event.type for event in send(dispute_resolved(shop.id, freeze, {"a": 100}))]
    emptied = cart(shop, "emptied", ("dispute open", A))
    send(refund_requested(shop.id, emptied, A))
    began = cart(shop, "began")
    send(dispute_opened(shop.id, began, dispute_id="began-1"))
    report(shop, began, ("dispute lost", B))


def _losses(shop):
    lost = cart(shop, "lost", ("dispute open", B), ("dispute lost", None))
    assigned = cart(shop, "assigned", ("dispute lost", B))
    shop.assign(assigned, "assigned", {"a": 4_000})
    shop.settle(line("chargeback", lost, -4_000), line("chargeback", assigned, -4_000))
    # B has nothing left to bear it, and the shop cannot cover it, so the second notice waits.
    waits = cart(shop, "waits", ("dispute lost", {"a": 4_000}))
    shop.harness.send_buyer_requests(refund_requested(shop.id, waits, B))
    shop.settle(line("refund", waits, -4_000), line("chargeback", waits, -4_000))
    report(shop, waits, ("dispute lost", B))
    assert shop.harness.value("SELECT booked_card_case <> card_case FROM losses WHERE loss_id = 'waits'")


def _notices_that_wait(shop):
    early, orphan = (shop.order_data(order_id=id_, splits=A | B) for id_ in ("early", "orphan"))
    report(shop, orphan, ("refund refunded", A))
    shop.notify(
        early, "early", "dispute open", 7_000, currency="USD", occurred_at="2026-01-05T12:00:00.25+02:00"
    )
    shop.harness.send_orders(order_paid(shop.id, early))
    rejected = notice_reported(shop.id, orphan, "x", "dispute won", 1, occurred_at="2099-01-01T00:00:00Z")
    assert [event.type for event in shop.harness.send_buyer_requests(rejected)] == ["notice.rejected"]
    suspended = cart(shop, "suspended", ("dispute open", A))
    shop.command(SuspendShop(shop=shop.id, why="test"))
    report(shop, suspended, ("dispute open", B), ("dispute won", None))
    return rejected


@pytest.fixture(scope="module")
def books(database_url):
    with database_engine(database_url) as engine:
        harness = Harness(engine)
        shop = CardShop(harness, fee_bps=0, refund_days=30)
        _freezes(shop)
        _losses(shop)
        rejected = _notices_that_wait(shop)
        catch_up(harness)
        yield SimpleNamespace(engine=engine, shop=shop, rejected=rejected)
        harness.close()


def test_unaltered_card_cases_pass_the_audit(books):
    assert audit_findings(books.engine) == {}
    with books.engine.connect() as connection:
        assert prove_inbox(connection).broken == ()


def _notice(change, case_id="open"):
    return f"UPDATE card_notices SET {change} WHERE case_id = '{case_id}'"


def _case(case_id, change, columns=("card_case", "booked_card_case")):
    changes = ", ".join(f"{column} = {column} || '{change}'" for column in columns)
    return f"UPDATE losses SET {changes} WHERE loss_id = '{case_id}'"


def _end(case_id):
    return f"{_ENDED} WHERE case_id = '{case_id}' AND state = 'open'"


_OF_A = '{"shares": [["a", 4000]]}'
_BOOKED = ("booked_card_case",)
_ERASED = "UPDATE losses SET card_case = NULL, booked_card_case = NULL"
_ENDED = "UPDATE disputes SET state = 'resolved', resolved_at = now(), resolution_hash = ''"
_REOPENED = "UPDATE disputes SET state = 'open', resolved_at = NULL, resolution_hash = NULL"
_RELEASED = "UPDATE holds SET state = 'released', released_at = release_at + interval '2 minutes'"
# The statements, the check that finds them, and the end of what it names.
FORGERIES = {
    **{
        f"notice {change}": (_notice(change), SIGNED, "")
        for change in (
            "provider = 'other'",
            "provider_reference = 'other'",
            "case_id = 'other'",
            "kind = 'inquiry'",
            "outcome = 'won'",
            "amount_minor = 1",
            "currency = 'XTS'",
            "shop_id = 'other'",
            "shares = NULL",
            "occurred_at = occurred_at + interval '1 microsecond'",
            "sent_at = now()",
            "order_id = 'won'",
            "event_id = 'other'",
            "content_hash = ''",
            "notice_key = gen_random_uuid()",
            """shares = '[{"seller_id": "b", "amount": 6000}]'""",
        )
    },
    "notice without an order changed": (_notice("amount_minor = 1", "orphan"), SIGNED, ""),
    "notice deleted": ("DELETE FROM card_notices WHERE case_id = 'orphan'", ROWS, "/orphan"),
    "notice detached": (_notice("order_id = NULL, applied_at = NULL"), ROWS, "/open"),
    "outcome": (_case("open", '{"outcome": "won"}'), CASES, "/open"),
    "amount": (_case("open", '{"amount_minor": 6001}'), CASES, "/open"),
    "sellers": (_case("lost", _OF_A), CASES, "/lost"),
    "sellers of an earlier notice": (_case("moved", _OF_A), CASES, "/moved"),
    "outcome of a waiting notice": (_case("suspended", '{"outcome": "won"}'), CASES, "/suspended"),
    "booked sellers": (_case("lost", _OF_A, _BOOKED), CASES, "/lost"),
    "booked amount": (_case("lost", '{"amount_minor": 0}', _BOOKED), CASES, "/lost"),
    "booked amount of an assigned case": (
        _case("assigned", '{"amount_minor": 1}', _BOOKED),
        CASES,
        "/assigned",
    ),
    "booked outcome while waiting": (_case("waits", '{"outcome": "won"}', _BOOKED), CASES, "/waits"),
    "booked sellers while waiting": (_case("waits", '{"shares": [["c", 1]]}', _BOOKED), CASES, "/waits"),
    "case deleted": ("DELETE FROM losses WHERE loss_id = 'open'", CASES, "/open"),
    "case erased": (f"{_ERASED} WHERE loss_id = 'open'", CASES, "/open"),
    "case erased under a later assignment": (
        f"{_ERASED}, assigned_at = now() + interval '2 minutes' WHERE loss_id = 'assigned'",
        CASES,
        "/assigned",
    ),
    "case invented": (
        """INSERT INTO losses (shop_id, order_id, loss_id, card_case, booked_card_case)
           SELECT shop_id, 'won', loss_id, card_case, card_case FROM losses WHERE loss_id = 'lost'""",
        CASES,
        "/won/lost",
    ),
    "loss borne by another seller": (_case("lost", _OF_A), LOSSES, "/lost"),
    "freeze without a notice": ("UPDATE disputes SET event_id = 'x' WHERE case_id = 'open'", EFFECTS, ""),
    "freeze of another order": ("UPDATE disputes SET order_id = 'won' WHERE case_id = 'open'", EFFECTS, ""),
    "freeze without its event": (
        "UPDATE disputes SET dispute_id = 'open~12345678' WHERE case_id = 'open'",
        "every_fact_has_its_event",
        "",
    ),
    "dispute made a freeze": (
        "UPDATE disputes SET case_id = 'began' WHERE order_id = 'began'",
        FREEZES,
        "-1",
    ),
    "freeze of a won case": (f"{_REOPENED} WHERE case_id = 'won'", FREEZES, ""),
    "open case's freeze ended": (_end("open"), FREEZES, ""),
    "open case's later freeze ended": (_end("moved"), FREEZES, ""),
    "freeze ended for a waiting notice": (_end("suspended"), FREEZES, ""),
    "freeze ended and released": (f"{_end('open')}; {_RELEASED} WHERE order_id = 'open'", FREEZES, ""),
    "dispute ended as a freeze": (
        f"{_ENDED} WHERE dispute_id = 'began-1'",
        "lines_come_from_banks",
        "/began-1",
    ),
}


def forge(connection, statements):
    connection.execute(text("SET LOCAL session_replication_role = replica"))
    for statement in statements.split(";"):
        assert connection.exec_driver_sql(statement).rowcount


@pytest.mark.matrix(keep=8)
@pytest.mark.parametrize("name", FORGERIES)
def test_forged_card_notice_or_card_case_or_freeze_fails_the_audit(books, name):
    statements, check, named = FORGERIES[name]
    with books.engine.connect() as connection:
        forge(connection, statements)
        found = violations(connection, check)
    assert found
    assert all(example.endswith(named) for example in found), found


def test_audit_reports_a_rejected_card_notice_inserted_as_if_accepted(books):
    event = books.rejected
    row = {"id": event.envelope.id, "hash": event.content_hash, "at": event.data.occurred_at}
    row["key"] = key_id("notice", books.shop.id, event.content_hash.hex())
    stored = _notice(
        "notice_key = :key, event_id = :id, content_hash = :hash, occurred_at = :at, case_id = 'x',"
        " kind = 'dispute', outcome = 'won', amount_minor = 1, shares = NULL",
        "orphan",
    )
    with books.engine.connect() as connection:
        connection.execute(text(stored), row)
        assert violations(connection, SIGNED) == [f"notice {books.shop.id}/{event.envelope.id}"]


def test_audit_detects_a_notice_dated_earlier_than_its_signed_message(books):
    with books.engine.connect() as connection:
        forge(connection, _notice("sent_at = sent_at - interval '1 second'"))
        [fault] = prove_inbox(connection).broken
    assert fault.endswith("was signed at another time")


@pytest.mark.parametrize("case_id", ["escalated", "orphan"])
def test_audit_checks_the_notices_of_finished_or_unknown_orders(books, case_id):
    with books.engine.connect() as connection:
        forge(connection, _notice("amount_minor = 1", case_id))
        found = {name for name in (SIGNED, CASES) if violations(connection, name)}
    assert found == ({SIGNED} if case_id == "orphan" else {SIGNED, CASES})
