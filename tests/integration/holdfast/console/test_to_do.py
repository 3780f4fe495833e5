"""What the to-do list and the suspense page show, and when an item disappears."""

import html
import os
import re
import subprocess
import time

import pytest
from sqlalchemy import text as sql

from holdfast.cli.app import main
from holdfast.exporter.todo import TODO_ITEMS, TODO_OLDEST_SECONDS, read_todo_gauges
from holdfast.launcher.catalogue import PROCESSES
from holdfast.office.keys.todo import EXPIRING_KEYS
from holdfast.office.suspense.lists import SuspenseFilter, find_suspense
from holdfast.office.todo_list import Overdue, find_cases
from infra.postgres.roles import role_name
from tests.integration.holdfast.console.books import ACCOUNT, an_order
from tests.integration.holdfast.console.chores import (
    a_credit,
    add_overdue_delivery,
    add_suspense,
    unpaid_orders,
)
from tests.workflow_support.cards import CardShop, line, missing_deposit
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    order_paid,
)
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY
from tests.workflow_support.schemas import schema_variable
from tests.workflow_support.shops import HandlerShop


def entry(office, name):
    with office.harness.engine.connect() as connection:
        [found] = find_suspense(connection, SuspenseFilter(statement_line=name), limit=1)
    return found


@pytest.mark.parametrize(
    ("currency", "paid_in", "others", "expected"),
    [
        ("USD", 0, [], 600),
        ("GBP", 150, [], 450),
        ("CHF", 150, [{"kind": "reserve", "gross": -1_000}], 1_450),
        ("SEK", 0, [{"kind": "other", "gross": -700}], 1_300),
    ],
)
def test_reported_missing_deposit_is_exactly_enough_to_fund_every_order(  # noqa: PLR0917
    office, ada, currency, paid_in, others, expected
):
    shop = CardShop(office.harness, currency=currency)
    if paid_in:
        shop.deposit(paid_in)
    orders = [shop.order() for _ in range(3)]
    shop.settle(
        *(line("payment", order, fee=200) for order in orders), *(line(**fields) for fields in others)
    )
    assert f"{shop.id} lacks {expected / 100:.2f} {currency}" in ada.read("/")
    shop.deposit(expected - 1)
    assert missing_deposit(shop) == 1
    assert 0 in shop.credited(*orders)
    shop.deposit(1)
    assert missing_deposit(shop) == 0
    assert shop.credited(*orders) == [10_000] * 3
    assert "deposit" not in ada.read("/")


def test_overview_shows_the_totals_of_all_currencies_in_one_table(office, ada):
    CardShop(office.harness, currency="JPY").order(5_000)
    text = ada.read("/")
    assert text.count("Owed to sellers") == 1
    assert "JPY 0 0 0 0 0 5,000" in text


def test_process_is_listed_as_stopped_only_while_it_is_not_running(office, ada):
    def wait_until(*, is_listed):
        deadline = time.monotonic() + 60
        while ("approvals" in ada.read("/todo?kind=stopped_processes")) != is_listed:
            assert time.monotonic() < deadline
            time.sleep(0.1)

    assert "approvals, bank, bank-events, escrow, payment, payout, query, relay: not" in ada.read("/")
    variables = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    variables |= schema_variable() | {
        "HOLDFAST_DATABASE_URL": office.database_url,
        "HOLDFAST_BROKER_URL": "amqp://unused@unused.invalid/",
        "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
        "HOLDFAST_PROTECTION_DAY_SECONDS": str(DAY_SECONDS),
    }
    with subprocess.Popen(PROCESSES["approvals"].command, env=variables) as process:
        try:
            wait_until(is_listed=False)
        finally:
            process.terminate()
    wait_until(is_listed=True)


def test_statement_is_reported_missing_after_five_days_or_while_incomplete(office, ada):
    def listed(change):
        office.harness.execute(f"UPDATE bank_statements SET {change}")
        return ada.read("/todo?kind=missing_statements")

    assert "Nothing is left" in listed("first_day = current_date - 5, last_day = current_date - 5")
    text = listed("first_day = current_date - 6, last_day = current_date - 6")
    assert "EUR account …0001 at sim has no statement after" in text
    assert ACCOUNT not in text
    assert "Nothing is left" in listed("last_day = current_date, closed_at = NULL")
    assert "lacks entries" in listed("received_at = now() - interval '61 minutes'")
    assert "1 Get missing statements" in ada.read("/")
    assert "Nothing is left" in listed("closed_at = now()")


@pytest.mark.parametrize(
    ("title", "cause", "end"),
    [
        (
            "Recover from data loss",
            """INSERT INTO forgotten (forgotten_id, forgotten_until, server)
               VALUES (gen_random_uuid(), now(), '{}')""",
            "UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'ada'",
        ),
        (
            "Contact shops that do not read events",
            "INSERT INTO full_queues VALUES ('lantern', now(), now())",
            "DELETE FROM full_queues",
        ),
        ("Investigate a failed audit", "SELECT note_full_audit(0, false)", "SELECT note_full_audit(0, true)"),
    ],
)
def test_to_do_item_links_to_its_list_and_disappears_once_resolved(office, ada, title, cause, end):
    office.harness.execute(cause)
    path = ada.get("/").text.partition(f'">{title}')[0].rpartition('href="')[2]
    text = ada.read(path)
    assert title in text
    assert "Nothing is left" not in text
    office.harness.execute(end)
    assert title not in ada.read("/")


def dispute_gauges(office):
    """Return the number of disputes that alert rules see, and the age of the oldest in days."""
    with office.harness.engine.connect() as connection:
        families = read_todo_gauges(connection, Overdue(86_400, 30 * 86_400))
    samples = [sample for family in families for sample in family.samples]
    values = {sample.name: sample.value for sample in samples if sample.labels.get("kind") == "disputes"}
    return values[TODO_ITEMS], values[TODO_OLDEST_SECONDS] // 86_400


def test_every_open_dispute_is_listed_oldest_first_and_only_overdue_ones_reach_the_gauges(office, ada):
    def open_dispute(dispute_id, age_days):
        office.harness.send_buyer_requests(dispute_opened(shop.id, shop.order(), dispute_id=dispute_id))
        office.harness.execute(
            "UPDATE disputes SET opened_at = now() - make_interval(days => :days) WHERE dispute_id = :id",
            days=age_days,
            id=dispute_id,
        )

    def listed():
        return re.findall(r"dispute (of-[a-z-]+):", ada.read("/todo?kind=disputes"))

    shop = HandlerShop(office.harness, currency="EUR")
    office.harness.execute("UPDATE disputes SET opened_at = now()")
    open_dispute("of-today", 0)
    open_dispute("of-last-week", 7)
    assert listed() == ["of-last-week", "of-today"]
    assert "Resolve open disputes" in ada.read("/")
    assert dispute_gauges(office) == (0, 0)

    open_dispute("of-last-month", 31)
    assert listed() == ["of-last-month", "of-last-week", "of-today"]
    assert dispute_gauges(office) == (1, 31)


def test_overdue_delivery_is_refunded_from_the_to_do_list(office, ada):
    def refund_forms():
        links = re.findall(r'href="([^"]*)">Refund the buyer', ada.get("/todo?kind=deliveries").text)
        return [html.unescape(link) for link in links if shop.id in link]

    def refund(amount):
        [form] = refund_forms()
        proposal = ada.run(form, why="the parcel is lost", **{"parts.s-1": amount})
        with office.logged_in(office.ben) as ben:
            ben.approve(proposal.url.params["id"], office.ben.password)

    shop = add_overdue_delivery(office.harness)
    refund("30")
    refund("70")
    refunds = "SELECT refund_id, amount_minor FROM refunds WHERE shop_id = :shop ORDER BY refund_id"
    assert office.harness.execute(refunds, shop=shop.id) == [
        ("operators~A-1~1", 30_00),
        ("operators~A-1~2", 70_00),
    ]
    assert refund_forms() == []


_SOON = {"until": 29}


@pytest.mark.parametrize(
    ("key", "others", "is_listed"),
    [
        ({}, [], False),
        ({"until": 31}, [], False),
        (_SOON, [], True),
        (_SOON | {"revoked": True}, [], False),
        (_SOON, [{}], False),
        (_SOON, [{"since": 28}], False),
        (_SOON, [{"since": 30}], True),
        (_SOON, [{"until": 28}], True),
        (_SOON, [{"revoked": True}], True),
        (_SOON, [{"sender": "stranger"}], True),
        (_SOON, [{"scopes": ["orders"]}], True),
        (_SOON, [{"scopes": ["orders"]}, {"scopes": ["sellers"]}], False),
        (_SOON | {"bearer": True}, [{}], True),
        (_SOON | {"bearer": True}, [{"bearer": True}], False),
        (_SOON | {"kind": "bank", "scopes": []}, [{}], True),
        (_SOON | {"kind": "bank", "scopes": []}, [{"kind": "bank", "scopes": []}], False),
        ({"until": -6}, [], True),
        ({"until": -6}, [{"since": -1}], False),
        ({"until": -8}, [], False),
    ],
)
def test_expiring_key_is_listed_unless_another_replaces_it_in_time(office, key, others, is_listed):
    add = sql("""
        INSERT INTO sender_keys (key_id, sender_kind, sender_id, scheme, public_key, scopes, is_bearer,
                                 not_before, not_after, revoked_at)
        VALUES (gen_random_uuid(), :kind, :sender, 'v1a', 'key', :scopes, :bearer,
                now() + make_interval(days => :since), now() + make_interval(days => :until),
                CASE WHEN :revoked THEN now() END)
        RETURNING CAST(key_id AS text)
    """)
    plain = {"kind": "shop", "sender": "acme", "scopes": ["orders", "sellers"], "since": -100, "until": None}
    plain |= {"bearer": False, "revoked": False}
    with office.harness.engine.connect() as connection:
        key_id, *_ = [connection.scalar(add, plain | overrides) for overrides in (key, *others)]
        connection.execute(sql(f"SET LOCAL ROLE {role_name('viewer')}"))
        cases = find_cases(connection, EXPIRING_KEYS, Overdue(1, 1), None).items
    assert any(key_id in case.detail for case in cases) == is_listed


def test_failed_audit_checks_are_listed_until_they_pass(office, ada, monkeypatch):
    def audit(change_minor):
        office.harness.execute(
            f"UPDATE available_balances SET available_minor = available_minor + {change_minor}"
        )
        main(["audit"])
        page = ada.read("/todo?kind=failed_audit")
        return bool(re.search(r"Does not hold: \w.* \(available_balances_equal_postings\)", page))

    monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.sam.url)
    assert [audit(0), audit(1), audit(0), audit(-1)] == [False, True, True, False]


def test_suspense_page_offers_to_split_a_credit_that_quotes_two_orders(office, ada):
    add_suspense(office.harness)
    response = ada.get("/suspense?id=L-910")
    text = ada.read("/suspense?id=L-910")
    assert "o-3001 of lantern Quoted as LANTERN-3001 30.00 EUR o-3002 of lantern" in text
    assert "Together Exactly the credit 75.00 EUR Split" in text
    assert "o-3003" not in text
    assert "order=o-3001%0Ao-3002" in response.text
    assert [hint.order for hint in entry(office, "L-910").hints] == ["o-3001", "o-3002"]


def test_suspense_page_lists_every_quoted_order_in_any_state_or_spelling(office, ada):
    harness = office.harness
    orders = unpaid_orders(harness, o_40=100, **{f"o_40{n}": 100 for n in range(8)})
    harness.send_bank_events(bank_credited(credit_data(orders[1])))
    text = "LANTERN-400,LANTERN-401;lantern-402/LANTERN - 403 SVWZ+LANTERN-404LANTERN-405 (LANTERN-406)"
    a_credit(harness, "L-940", 650, "LANTERN-407", text=text)
    assert [quote.order for quote in entry(office, "L-940").quoted] == [f"o-40{n}" for n in (7, *range(7))]
    shown = ada.read("/suspense?id=L-940")
    assert "Quoted as LANTERN-400, but already paid or cancelled" in shown
    assert "The credit is 0.50 EUR short of them all" in shown
    assert "Split" not in shown


def test_suspense_page_shows_only_the_order_whose_id_the_text_quotes(office, ada):
    unpaid_orders(office.harness, **{f"o_{number}": 1_999 for number in (*range(4101, 4108), 410)})
    for name, text in {"L-880": "Bestellung o-4107", "L-881": "BESTELLUNG NR.O-4107,DANKE"}.items():
        a_credit(office.harness, name, 1_999, text=text)
        page = ada.read(f"/suspense?id={name}")
        assert "What it may pay o-4107 of lantern Quoted as o-4107 19.99 EUR Match Match another" in page
        assert entry(office, name).hints[0].order == "o-4107"


def test_bare_number_is_taken_for_an_order_id_only_with_the_orders_amount(office):
    order = an_order("2031", {"s-4": 2_345}, bank_reference="LANTERN-XMAS")
    office.harness.send_orders(order_paid("lantern", order))
    a_credit(office.harness, "L-882", 2_345, text="order 2031")
    a_credit(office.harness, "L-883", 2_346, text="Christmas 2031")
    assert [order.order for order in entry(office, "L-882").quoted] == ["2031"]
    assert entry(office, "L-883").quoted == []


def test_suspense_page_offers_no_card_order(office, ada):
    order = CardShop(office.harness, currency="EUR").order(7_321)
    a_credit(office.harness, "L-884", 7_321)
    a_credit(office.harness, "L-885", 7_321, text=f"order {order['order_id']}")
    for name in ("L-884", "L-885"):
        assert "No recent unpaid order" in ada.read(f"/suspense?id={name}")


def test_credit_page_shows_its_return(office, ada):
    a_credit(office.harness, "L-886", 1_234)
    assert "Return to the payer" not in ada.read("/entry?bank=sim&id=L-886")
    proposal = ada.run("/actions/return?bank=sim&entry=L-886", why="unwanted")
    with office.logged_in(office.ben) as ben:
        ben.approve(proposal.url.params["id"], office.ben.password)
    sent = office.harness.value("SELECT end_to_end_id FROM credit_returns WHERE amount_minor = 1234")
    page = ada.read("/entry?bank=sim&id=L-886")
    assert re.search(rf"Return to the payer .* {sent} .* 12\.34 EUR", page)
