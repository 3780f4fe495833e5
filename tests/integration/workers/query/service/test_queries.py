"""Platforms' queries are answered from one snapshot, with current or historical balances."""

from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import Mock

import pytest
from sqlalchemy import event

from holdfast.office.sellers.commands import FreezeSeller
from infra.messaging.outbox import delete_old_answers
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    an_event,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    fresh,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from workers.query.service import store
from workers.query.service.handlers import answer_questions


def _now(harness: Harness) -> str:
    return str(harness.value("SELECT clock_timestamp()").isoformat())


def test_sellers_statement_adds_up_to_the_current_and_past_balances(harness: Harness) -> None:
    """The statement covers a release, a withdrawal and a chargeback that leaves the seller in debt."""
    shop = harness.a_shop(fee_bps=100)
    platform = harness.platform(shop)
    tools = query_tools(harness)
    before = _now(harness)
    seller = harness.a_seller(platform)
    order = harness.released_order(shop, splits={seller: 10_000})
    then = _now(harness)
    withdrawal = fresh("w")
    harness.seller_withdraws(platform.withdraws(seller, 4_000, withdrawal_id=withdrawal))
    harness.send_bank_events(bank_debited(debit_data(order)))
    harness.fire_timers("settle_claims")
    waiting = order_data(splits={seller: 3_000})
    harness.send_orders(order_paid(shop, waiting))

    def ask(type_: str, **question: Any) -> dict[str, Any]:
        return send_query(harness, tools, shop, type_, **question).data

    [now] = ask("balance.requested", seller_id=seller)["balances"]
    assert (now["held"], now["available"], now["owed"]) == (3_000, 0, 4_000)
    was = ask("balance.requested", seller_id=seller, as_of=then)
    assert was["as_of"].removesuffix("Z") == then.removesuffix("+00:00")
    [earlier] = was["balances"]
    assert (earlier["held"], earlier["available"], earlier["owed"]) == (0, 9_900, 0)

    def is_settled():
        tools.snapshots.look()
        with tools.snapshots.open() as snapshot:
            return snapshot.settled and snapshot.settled >= datetime.fromisoformat(then)

    wait_until(is_settled, "no earlier transaction is open, not even one of autovacuum")
    emitted = ask("statement.requested", seller_id=seller, **{"from": before, "to": _now(harness)})
    movements = emitted["movements"]
    assert [(movement["kind"], movement["amount"], movement["balance"]) for movement in movements] == [
        ("released", 9_900, 9_900),
        ("withdrawn", -4_000, 5_900),
        ("claimed", -9_900, -4_000),
    ]
    order_id = order["order_id"]
    assert [movement.get("order_id") for movement in movements] == [order_id, None, order_id]
    assert movements[1]["withdrawal_id"] == withdrawal
    assert [movement.get("commission") for movement in movements] == [100, None, -100]
    assert (emitted["opening"], emitted["closing"], emitted["currency"]) == (0, -4_000, "CNY")
    later = ask("statement.requested", seller_id=seller, **{"from": then, "to": "2035-01-01T00:00:00Z"})
    assert "to: at most" in later.get("detail", ""), "400 days"
    rest = ask("statement.requested", seller_id=seller, **{"from": then, "to": _in_days(harness, 30)})
    assert rest["opening"] == 9_900
    assert rest["closing"] == -4_000
    assert rest["final"] is False
    past = ask("statement.requested", seller_id=seller, **{"from": before, "to": then})
    assert past["closing"] == 9_900
    assert past["final"] is True

    _assert_order_waits_for_its_credit(harness, ask, waiting)
    payout = ask("withdrawal.status_requested", withdrawal_id=withdrawal)
    assert (payout["seller_id"], payout["amount"]) == (seller, 4_000)
    assert payout["state"] in {"submitted", "settled"}


def _assert_order_waits_for_its_credit(harness, ask, order):
    state = ask("order.status_requested", order_id=order["order_id"])
    assert state["state"] == "held"
    assert state["why"] == "no_credit"
    assert state["funded"] is False
    assert [(hold["state"], hold["amount"]) for hold in state["holds"]] == [("held", 3_000)]
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert ask("order.status_requested", order_id=order["order_id"])["why"] == "period"


def test_balance_shows_holdback_and_next_release_even_for_a_frozen_seller(harness):
    shop = harness.a_shop(fee_bps=100)
    tools = query_tools(harness)
    seller = harness.a_seller(harness.platform(shop), available=10_000)

    def balance(**question):
        [found] = send_query(harness, tools, shop, "balance.requested", **question).data["balances"]
        return {name: value for name, value in found.items() if name.startswith(("held_", "next_"))}

    assert balance(seller_id=seller) == {"held_back": 0}
    harness.execute("INSERT INTO withdrawal_terms VALUES (:shop, '', 'CNY', NULL, 0, 1000, 30)", shop=shop)
    unpaid, disputed, charged_back, *due, later = (
        order_data(splits={seller: amount}) for amount in (100, 200, 300, 1_000, 2_000, 4_000)
    )
    for orders in ([unpaid], [disputed], [charged_back], due, [later]):
        harness.send_orders(*(order_paid(shop, order) for order in orders))
    harness.pass_protection(shop, unpaid["order_id"])
    harness.send_buyer_requests(dispute_opened(shop, disputed, dispute_id="d-1"))
    harness.send_bank_events(bank_credited(credit_data(charged_back)))
    harness.send_bank_events(bank_debited(debit_data(charged_back)))
    status = send_query(harness, tools, shop, "order.status_requested", order_id=due[0]["order_id"])
    release_at = status.data["holds"][0]["release_at"]
    expected = {"held_back": 990, "next_release_at": release_at, "next_release_amount": 2_970}
    assert balance(seller_id=seller) == balance() == expected
    assert balance(seller_id=seller, as_of=_now(harness)) == {}

    execute(harness, FreezeSeller(shop=shop, seller=seller, silent=True, reason="legal", why="a court order"))
    assert balance(seller_id=seller) == expected
    harness.execute("UPDATE withdrawal_terms SET holdback_minor = 50000 WHERE shop_id = :shop", shop=shop)
    assert balance(seller_id=seller)["held_back"] == 9_900


def test_a_query_about_something_unknown_or_invalid_is_rejected(harness):
    shop = harness.a_shop()
    tools = query_tools(harness)

    def ask(type_, **question):
        return send_query(harness, tools, shop, type_, **question).data

    unknown = {
        "balance.requested": ({"seller_id": "nobody"}, "unknown_seller"),
        "order.status_requested": ({"order_id": "none"}, "unknown_order"),
        "withdrawal.status_requested": ({"withdrawal_id": "none"}, "unknown_withdrawal"),
    }
    for type_, (question, reason) in unknown.items():
        assert ask(type_, **question)["reason"] == reason
    assert ask("balance.requested", as_of=_in_days(harness, 1))["detail"] == "as_of: is in the future"
    assert ask("balance.requested", cursor="W10")["reason"] == "invalid_data"


def test_batched_queries_share_sql_statements_but_get_their_own_answers(harness: Harness) -> None:
    """
    Two shops use the same seller id and order id, so a mix-up would give one shop the other's
    amounts.
    """
    amounts = {harness.a_shop(): 100, harness.a_shop(): 200}
    tools = query_tools(harness)
    for shop, amount in amounts.items():
        harness.send_orders(order_paid(shop, order_data(splits={"s-1": amount}) | {"order_id": "o-1"}))
    about = {"balance.requested": {"seller_id": "s-1"}, "order.status_requested": {"order_id": "o-1"}}
    statements: list[int] = []
    for times in (1, 10):
        questions = [
            an_event(f"/shops/{shop}", type_, {"request_id": fresh("q")} | data, event_id=fresh("e"))
            for shop in amounts
            for type_, data in [*about.items()] * times
        ]
        ran = Mock()
        event.listen(tools.engine, "before_cursor_execute", ran)
        answer_questions(tools, questions)
        statements.append(ran.call_count)
        for emitted in harness.emitted[-len(questions) :]:
            assert (emitted.data.get("amount") or emitted.data["balances"][0]["held"]) == amounts[
                emitted.shop
            ]
    assert statements[0] == statements[1] > 0


def _in_days(harness: Harness, days: int) -> str:
    moment: datetime = harness.value("SELECT clock_timestamp()")
    return (moment.astimezone(UTC) + timedelta(days=days)).isoformat()


def test_pages_share_one_snapshot_time_and_list_each_item_once(harness: Harness) -> None:
    shop = harness.a_shop(funding="announced")
    tools = query_tools(harness)
    orders = [
        order_data(splits={f"s-{number:03}": 1_000 for number in range(first, first + 64)})
        for first in range(0, 320, 64)
    ]
    harness.send_orders(*[order_paid(shop, order) for order in orders])
    past = send_query(harness, tools, shop, "balance.requested", as_of=_now(harness)).data
    assert len(past["balances"]) == 256
    # With their next releases, the balances reach the page's size first.
    first = send_query(harness, tools, shop, "balance.requested").data
    assert 200 < len(first["balances"]) < 256
    more = order_data(splits={"s-300": 500})
    harness.send_orders(order_paid(shop, more))
    last = send_query(harness, tools, shop, "balance.requested", cursor=first["next"]).data
    assert "next" not in last
    assert last["as_of"] == first["as_of"]
    emitted = {balance["seller_id"]: balance["held"] for balance in (*first["balances"], *last["balances"])}
    assert emitted == {f"s-{number:03}": 1_000 for number in range(320)}, "what came later is on no page"

    # A seller with more movements than a page has.
    seller = "s-000"
    harness.pass_protection(shop, orders[0]["order_id"])
    many = [order_data(splits={seller: 10}) for _ in range(260)]
    harness.send_orders(*[order_paid(shop, order) for order in many])
    for order in many:
        harness.pass_protection(shop, order["order_id"])
    harness.fire_timers()
    period = {"from": _in_days(harness, -100), "to": _in_days(harness, 1)}
    page = send_query(harness, tools, shop, "statement.requested", seller_id=seller, **period).data
    rest = send_query(
        harness, tools, shop, "statement.requested", seller_id=seller, cursor=page["next"], **period
    ).data
    movements = [*page["movements"], *rest["movements"]]
    assert len(page["movements"]) <= 256 < len(movements) == 261
    balance = 0
    for movement in movements:
        balance += movement["amount"]
        assert movement["balance"] == balance
    assert (balance, rest["closing"], rest["as_of"]) == (3_600, 3_600, page["as_of"])
    assert "next" not in rest


def test_requested_events_are_republished_in_order_followed_by_their_count(harness: Harness) -> None:
    shop = harness.a_shop()
    tools = query_tools(harness)
    since = _now(harness)
    order = harness.released_order(shop)
    first = [emitted for emitted in harness.emitted if emitted.shop == shop]
    assert [emitted.type for emitted in first] == ["order.held", "order.funded", "hold.released"]
    send_query(harness, tools, shop, "balance.requested")
    before = len(harness.emitted)
    answer = send_query(harness, tools, shop, "events.requested", since=since)
    assert [emitted.event_id for emitted in harness.emitted[before:]] == [
        *(t.event_id for t in first),
        answer.event_id,
    ]
    assert (answer.type, answer.data["count"]) == ("events.repeated", 3), "answers are not among them"
    filtered = send_query(harness, tools, shop, "events.requested", since=since, types=["order.funded"])
    assert filtered.data["count"] == 1
    assert harness.emitted[-2].data["order_id"] == order["order_id"]


def test_one_query_scans_a_limited_number_of_events_however_few_match(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store, "_LOOKED_AT", 2)
    shop = harness.a_shop()
    tools = query_tools(harness)
    question = {"since": _now(harness), "types": ["hold.released"]}
    harness.released_order(shop)
    first = send_query(harness, tools, shop, "events.requested", **question)
    assert first.data["count"] == 0
    second = send_query(harness, tools, shop, "events.requested", cursor=first.data["next"], **question)
    assert second.data["count"] == 1
    assert "next" not in second.data


def test_repeated_query_gets_the_same_answer_for_a_week(
    harness: Harness,
) -> None:
    """
    Even a suspended shop gets the stored answer again. A query with a new event id gets a new
    answer, and queries over the quota are rejected.
    """
    shop = harness.a_shop(state="suspended")
    tools = query_tools(harness, per_minute=3)
    question = {"request_id": "q-1", "order_id": "none", "event_id": fresh("e")}
    emitted = send_query(harness, tools, shop, "order.status_requested", **question)
    again = send_query(harness, tools, shop, "order.status_requested", **question)
    assert again == emitted
    anew = send_query(harness, tools, shop, "order.status_requested", **question | {"event_id": fresh("e")})
    assert anew.event_id != emitted.event_id
    assert anew.data["reason"] == "unknown_order"
    conflict = send_query(harness, tools, shop, "order.status_requested", **question | {"order_id": "other"})
    assert conflict.data["reason"] == "conflicting_duplicate"
    event = an_event(f"/shops/{shop}", "balance.requested", {"request_id": "q-2", "as_of": 1}, active=False)
    answer_questions(tools, [event])
    assert harness.emitted[-1].data["reason"] == "invalid_data", "not that the shop is suspended"

    flood = [an_event(f"/shops/{shop}", "balance.requested", {"request_id": f"q-{n}"}) for n in range(5)]
    before = len(harness.emitted)
    answer_questions(tools, [*flood, *flood])
    kinds = [emitted.data.get("reason", emitted.type) for emitted in harness.emitted[before:]]
    assert sorted(kinds) == ["balance.reported", *["too_many"] * 4]

    harness.execute(
        "UPDATE events SET occurred_at = occurred_at - interval '8 days' WHERE shop_id = :s", s=shop
    )
    harness.execute(
        "UPDATE inbox SET received_at = received_at - interval '8 days' WHERE source = :s", s=f"/shops/{shop}"
    )
    with harness.engine.begin() as connection:
        assert delete_old_answers(connection, older_than_days=7, limit=1_000) == 9
    before = len(harness.emitted)
    answer_questions(tools, [flood[0]])
    assert harness.emitted[before:] == [], "afterwards it gets none"
    # One that its shop has not fetched by then goes with it, and keeps no other waiting.
    harness.execute(
        "UPDATE outbox SET published_at = NULL, next_attempt_at = now() WHERE shop_id = :s", s=shop
    )
    harness.relay()
    assert (
        harness.value("SELECT count(*) FROM outbox WHERE published_at IS NULL AND shop_id = :s", s=shop) == 0
    )
