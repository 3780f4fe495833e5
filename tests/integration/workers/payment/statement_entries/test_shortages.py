"""
Orders whose credit differs from the order amount.

A shortage is paid from the shop's fees, or the order stays unfunded. A surplus stays in suspense.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
from sqlalchemy.event import listen

from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from infra.postgres.namespace import lock_seed
from infra.postgres.roles import grant_roles, role_name
from infra.settings import read_schema
from tests.integration.command_support.command_runs import Holdfast, Ran, books_are_right
from tests.workflow_support.banks import NO_ANSWER, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import EmittedEvent, Harness, ask_about_ended, database_engine
from tests.workflow_support.races import met_at_a_lock
from tests.workflow_support.shops import HandlerShop
from workers.messages import SettleClawbacks
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.payment.statement_entries.suspense import accept_credit
from workers.relay.reconciler import sweep

BY_TWO = ("--why", "the buyer's bank took a fee", "--operator", "ada", "--second-operator", "grace")


class Shop(HandlerShop):
    """A shop with 1.00 CNY of fees, and the actions of its operators and its bank."""

    def __init__(self, holdfast: Holdfast, harness: Harness) -> None:
        super().__init__(harness, fee_bps=1_000)
        self.holdfast = holdfast
        harness.released_order(self.id, splits={"s-1": 1_000})

    def set_tolerance(self, minor: int) -> None:
        ran = self.holdfast("shop", "update", self.id, "--tolerance", str(minor), "--currency", "CNY")
        assert (ran.exit_code, ran.err) == (0, "")

    def report_order(self, order: dict[str, Any]) -> list[EmittedEvent]:
        return self.harness.send_orders(order_paid(self.id, order))

    def receive_credit(
        self, order: dict[str, Any], amount: int, **line: Any
    ) -> tuple[list[EmittedEvent], str]:
        line = credit_data(order, amount=amount, **line)
        return self.harness.send_bank_events(bank_credited(line)), line["statement_line"]

    def accepts(self, line: str, order: dict[str, Any], *by: str) -> Ran:
        named = ("--shop", self.id, "--order", order["order_id"])
        ran = self.holdfast("suspense", "accept", "sim", line, *named, *(by or BY_TWO))
        self.harness.relay()
        return ran

    @property
    def fees(self) -> int:
        return self.balances().get("fees", 0)


@pytest.fixture
def cli(unmigrated_cli: Holdfast) -> Holdfast:
    """One test accepts shortages in two threads, and so without proposals."""
    return unmigrated_cli


@pytest.fixture
def shop(cli: Holdfast, harness: Harness, topology: None) -> Iterator[Shop]:
    yield Shop(cli, harness)
    assert find_violations(harness.engine) == {}
    books_are_right(cli)


def types(emitted: list[EmittedEvent]) -> list[str]:
    return [event.type for event in emitted]


@pytest.mark.parametrize("first", ["order", "credit"])
def test_shortage_within_the_tolerance_is_paid_from_fees_automatically(shop: Shop, first: str) -> None:
    shop.set_tolerance(30)
    order = order_data()
    if first == "order":
        shop.report_order(order)
        emitted, _ = shop.receive_credit(order, 9_970)
    else:
        assert shop.receive_credit(order, 9_970)[0] == []
        emitted = shop.report_order(order)
    funded = next(event for event in emitted if event.type == "order.funded")
    assert (funded.data["amount"], funded.data["credited"]) == (10_000, 9_970)
    assert "order.payment_differs" not in types(emitted)
    assert shop.fees == 70
    shop.harness.pass_protection(shop.id, order["order_id"])
    shop.harness.fire_timers()
    assert balance(shop.harness.engine, shop.id, "s-1")["available"] == 900 + 9_000


@pytest.mark.parametrize(("tolerance", "paid"), [(0, 9_999), (30, 9_969), (30, 10_001), (500, 9_800)])
def test_overpayment_or_shortage_beyond_the_tolerance_or_fees_only_emits_payment_differs(
    shop: Shop, tolerance: int, paid: int
) -> None:
    shop.set_tolerance(tolerance)
    order = order_data()
    shop.report_order(order)
    emitted, _ = shop.receive_credit(order, paid)
    assert types(emitted) == ["order.payment_differs"]
    assert shop.harness.fire_timers("match_credits") == []
    assert shop.fees == 100


def test_two_operators_accept_a_shortage_once(shop: Shop) -> None:
    order = order_data()
    shop.report_order(order)
    _, line = shop.receive_credit(order, 9_900, bank_reference="another")
    assert shop.accepts(line, order, "--why", "x", "--operator", "ada").exit_code == 2
    accepted = shop.accepts(line, order, *BY_TWO, "--json")
    assert accepted.json["short"] == 100
    assert accepted.json["again"] is False
    assert shop.accepts(line, order, *BY_TWO, "--json").json["again"] is True
    emitted = [event.data for event in shop.harness.emitted if event.type == "order.funded"]
    assert [data.get("credited") for data in emitted if data["order_id"] == order["order_id"]] == [9_900]
    assert shop.fees == 0


def test_accepting_a_shortage_is_refused_if_uncovered_or_already_funded(shop: Shop) -> None:
    order = order_data()
    shop.report_order(order)
    for paid, why in (
        (9_899, "cover only 100"),
        (10_000, ""),
        (9_950, "another credit"),
    ):
        _, line = shop.receive_credit(order, paid)
        refused = shop.accepts(line, order)
        # A credit of the full amount has already funded the order automatically.
        assert refused.exit_code == (1 if why else 0), refused.err
        assert why in refused.err, refused.err
    assert shop.accepts("no-such-line", order).exit_code == 1


def test_concurrent_shortages_cannot_overdraw_the_shops_fees(shop: Shop) -> None:
    orders = [order_data(), order_data()]
    lines = []
    for order in orders:
        shop.report_order(order)
        lines.append(shop.receive_credit(order, 9_940)[1])

    def accept(line: str, order: dict[str, Any]) -> bool:
        try:
            with shop.harness.transactions.begin("accept_shortage") as work:
                accept_credit(
                    work, bank_id="sim", statement_line=line, shop_id=shop.id, order_id=order["order_id"]
                )
        except CommandFailed:
            return False
        return True

    accepted = met_at_a_lock(
        shop.harness.engine,
        "SELECT pg_advisory_xact_lock(hashtextextended('own money ' || CAST(:name AS text), :seed))",
        *(partial(accept, line, order) for line, order in zip(lines, orders, strict=True)),
        name=f"{shop.id} CNY",
        seed=lock_seed(read_schema()),
    )
    assert sorted(accepted) == [False, True]
    assert shop.fees == 40
    done = orders[accepted.index(True)]["order_id"]
    # The action log entry that the command would write.
    shop.harness.execute(
        "INSERT INTO operator_actions (operator, action, subject, reason, details)"
        " SELECT 'ada', 'shortage_accepted', :subject, '', jsonb_build_object('credit_id', credit_id)"
        " FROM bank_credits JOIN payments USING (payment_id) WHERE order_id = :order",
        subject=f"{shop.id}/{done}",
        order=done,
    )


def test_full_reversal_reimburses_the_shop_for_the_shortage(shop: Shop) -> None:
    order = order_data()
    shop.report_order(order)
    _, line = shop.receive_credit(order, 9_960)
    assert shop.accepts(line, order).exit_code == 0
    for part, fees, remaining in ((4_000, 60, 5_960), (5_960, 100, 0)):
        debit = debit_data(order, amount=part, statement_line=fresh("debit"), takes_back=line)
        emitted = shop.harness.send_bank_events(bank_debited(debit))
        assert (
            next(event for event in emitted if event.type == "order.unfunded").data["remaining"] == remaining
        )
        assert shop.fees == fees
    emitted, _ = shop.receive_credit(order, 10_000)
    assert "credited" not in next(event for event in emitted if event.type == "order.funded").data


@pytest.mark.parametrize(
    ("refunds", "paid", "sent", "fees"),
    [
        ([2_000], 8_000, 0, 100),
        ([2_000], 9_000, 1_000, 100),
        ([2_000], 7_950, 0, 50),
        ([1_200, 800], 8_500, 500, 100),
    ],
)
def test_refunds_before_payment_are_netted_against_the_shortage(
    make_harness, shop, *, refunds, paid, sent, fees
):
    bank = ScriptedBank()
    shop.harness = make_harness(bank)
    order = order_data()
    shop.report_order(order)
    for amount in refunds:
        shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": amount}))
    _, line = shop.receive_credit(order, paid)
    accepted = shop.accepts(line, order, *BY_TWO, "--json")
    assert accepted.exit_code == 0, accepted.err
    assert accepted.json["netted"] == 2_000 - sent
    assert sum(transfer.amount_minor for transfer in bank.submitted) == sent
    assert shop.fees == fees
    settled = {
        event.event_id
        for event in shop.harness.emitted
        if (event.shop, event.type) == (shop.id, "refund.settled")
    }
    assert len(settled) == len(refunds)
    assert "netted against unsent refunds" in shop.accepts(line, order).out
    shop.harness.pass_protection(shop.id, order["order_id"])
    shop.harness.fire_timers("release_hold")
    assert balance(shop.harness.engine, shop.id, "s-1")["available"] == 900 + 7_200


def test_a_tolerated_shortage_is_netted_only_against_refunds_before_payment(make_harness, shop):
    bank = ScriptedBank()
    shop.harness = make_harness(bank)
    shop.set_tolerance(50)
    order = order_data()
    shop.report_order(order)
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 30}))
    shop.receive_credit(order, 9_950)
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 500}))
    assert ([transfer.amount_minor for transfer in bank.submitted], shop.fees) == ([500], 80)


def test_operator_can_accept_a_second_short_payment_after_the_first_is_reversed(shop):
    order = order_data()
    shop.report_order(order)
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 2_000}))
    _, line = shop.receive_credit(order, 8_000)
    assert shop.accepts(line, order).exit_code == 0
    shop.harness.send_bank_events(bank_debited(debit_data(order, amount=8_000, takes_back=line)))
    with shop.harness.engine.connect() as connection:
        assert find_platform_balance(connection, shop.id, "CNY").payable_minor("fees") == 100
    assert shop.accepts(shop.receive_credit(order, 8_000)[1], order).exit_code == 0
    assert shop.fees == 100


def a_netted_order_charged_back(make_harness, shop, paid):
    """Return the bank and an order of 100.00 with a refund `r-1` of 20.00, underpaid and then reversed."""
    bank = ScriptedBank()
    shop.harness = make_harness(bank)
    order = order_data(splits={"s-1": 9_000, "s-2": 1_000})
    shop.report_order(order)
    parts = {"s-1": 1_000, "s-2": 1_000}
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, parts, refund_id="r-1"))
    accept_and_charge_back(shop, order, paid)
    return bank, order


def accept_and_charge_back(shop, order, paid):
    _, line = shop.receive_credit(order, paid)
    assert shop.accepts(line, order).exit_code == 0
    shop.harness.send_bank_events(bank_debited(debit_data(order, amount=paid, takes_back=line)))


def retry_refund(shop):
    ran = shop.holdfast("refund", "retry", "--shop", shop.id, "--refund", "r-1", *BY_TWO)
    assert ran.exit_code == 0, ran.err
    shop.harness.relay()


@pytest.mark.parametrize(
    ("paid", "paid_again", "sent"),
    [(8_000, 10_000, [2_000]), (8_500, 10_000, [500, 1_500]), (8_000, 9_200, [1_200])],
)
def test_refund_offset_against_an_underpayment_is_reinstated_if_the_buyer_pays_more(
    make_harness, shop, *, paid, paid_again, sent
):
    bank, order = a_netted_order_charged_back(make_harness, shop, paid)
    _, line = shop.receive_credit(order, paid_again)
    if paid_again < 10_000:
        assert shop.accepts(line, order).exit_code == 0
    assert shop.fees == 100
    trace = shop.holdfast("trace", "--shop", shop.id, "--order", order["order_id"], "--json").json
    assert [event["data"]["reason"] for event in trace["events"] if event["type"] == "refund.failed"] == [
        "order_paid_again"
    ]
    books_are_right(shop.holdfast)
    retry_refund(shop)
    assert ([transfer.amount_minor for transfer in bank.submitted], shop.fees) == (sent, 100)


def test_money_for_a_reinstated_refund_is_not_payable_to_the_shop(make_harness, shop):
    """
    A refund was offset against an underpayment, and the buyer later pays in full. The command that
    reinstates the refund is lost, so the overdue scan must repeat it.
    """
    _, order = a_netted_order_charged_back(make_harness, shop, 8_000)
    receive_bank_events(shop.harness.transactions, [bank_credited(credit_data(order))])
    shop.harness.commands = []
    with shop.harness.engine.connect() as connection:
        assert find_platform_balance(connection, shop.id, "CNY").payable_minor("fees") == 100
    sweep(shop.harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    shop.harness.run()
    assert shop.fees == 100


def test_escrow_role_can_reinstate_a_refund_offset_against_an_underpayment(make_harness, shop, database_url):
    _, order = a_netted_order_charged_back(make_harness, shop, 8_000)
    receive_bank_events(shop.harness.transactions, [bank_credited(credit_data(order))])
    commands, shop.harness.commands = shop.harness.commands, []
    with shop.harness.engine.begin() as connection:
        grant_roles(connection)
    with database_engine(database_url) as engine:
        listen(
            engine,
            "begin",
            lambda connection: connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('escrow')}"),
        )
        Harness(engine).handle(*(row for row in commands if row.command == SettleClawbacks.NAME))
        with engine.connect() as connection:
            assert find_platform_balance(connection, shop.id, "CNY").fees_minor == 100


def test_refund_withheld_for_an_underpayment_is_paid_out_as_later_credits_cover_the_shortage(
    make_harness, shop
):
    bank, order = a_netted_order_charged_back(make_harness, shop, 8_000)
    accept_and_charge_back(shop, order, 9_200)
    shop.receive_credit(order, 10_000)
    # In a slow run the relay would repeat an earlier command, which adds the rest to the first retry.
    shop.harness.execute("UPDATE outbox SET published_at = clock_timestamp() WHERE published_at IS NULL")
    retry_refund(shop)
    sweep(shop.harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    shop.harness.run()
    retry_refund(shop)
    assert ([transfer.amount_minor for transfer in bank.submitted], shop.fees) == ([1_200, 800], 100)


def a_surplus(shop: Shop, *, amount: int = 11_000) -> tuple[dict[str, Any], str]:
    """An order of 100.00 for which two operators have accepted a larger credit."""
    order = order_data()
    shop.report_order(order)
    _, line = shop.receive_credit(order, amount)
    accepted = shop.accepts(line, order, *BY_TWO, "--json")
    assert (accepted.exit_code, accepted.json["surplus"], accepted.json["short"]) == (0, amount - 10_000, 0)
    return order, line


def in_suspense(shop: Shop, line: str) -> list[int]:
    rows = shop.holdfast("suspense", "list", "--limit", "1000", "--json").json
    return [row["amount_minor"] for row in rows if row["statement_line"] == line]


def test_surplus_stays_in_suspense_and_is_returned_separately(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness], shop: Shop
) -> None:
    bank = ScriptedBank(submit=[REJECTED, SETTLED])
    shop.harness = make_harness(bank)
    order, line = a_surplus(shop)
    emitted = [event.data for event in shop.harness.emitted if event.type == "order.funded"]
    assert (emitted[-1]["amount"], emitted[-1]["credited"]) == (10_000, 11_000)
    for left in ([1_000], [1_000], []):
        assert in_suspense(shop, line) == left
        # The bank refuses the first return, so the surplus is in suspense again.
        if left:
            assert cli("suspense", "return", "sim", line, *BY_TWO).exit_code == 0
            shop.harness.relay()
    assert cli("suspense", "return", "sim", line, *BY_TWO, "--json").json["again"] is True
    # The order's own money goes back as it would of any other.
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 10_000}))
    assert [transfer.amount_minor for transfer in bank.submitted] == [1_000, 1_000, 10_000]


@pytest.mark.parametrize(
    ("taken", "remaining", "suspended"), [(600, None, [400]), (1_500, 9_500, []), (11_000, 0, [])]
)
def test_reversal_takes_the_surplus_before_the_orders_money(
    shop: Shop, taken: int, remaining: int | None, suspended: list[int]
) -> None:
    order, line = a_surplus(shop)
    debit = debit_data(order, amount=taken, statement_line=fresh("debit"), takes_back=line)
    emitted = [
        event
        for event in shop.harness.send_bank_events(bank_debited(debit))
        if event.type == "order.unfunded"
    ]
    assert [event.data["remaining"] for event in emitted] == ([] if remaining is None else [remaining])
    assert in_suspense(shop, line) == suspended


def test_undoing_a_match_frees_the_whole_credit_including_its_surplus(cli: Holdfast, shop: Shop) -> None:
    _, line = a_surplus(shop)
    assert cli("suspense", "undo", "sim", line, *BY_TWO).exit_code == 0
    assert in_suspense(shop, line) == [11_000]
    right = order_data(splits={"s-1": 11_000})
    shop.report_order(right)
    named = ("--shop", shop.id, "--order", right["order_id"])
    assert cli("suspense", "assign", "sim", line, *named, *BY_TWO).exit_code == 0
    assert in_suspense(shop, line) == []


def test_full_recall_can_be_booked_after_the_credits_surplus_was_returned(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness], shop: Shop
) -> None:
    """
    The payer receives the surplus twice: once as a return and once in the recall. Holdfast's
    operator bears that cost, and the order loses only its own amount.
    """
    bank = ScriptedBank(submit=[SETTLED])
    shop.harness = make_harness(bank)
    order, line = a_surplus(shop)
    assert cli("suspense", "return", "sim", line, *BY_TWO).exit_code == 0
    shop.harness.relay()
    ran = []
    for amount in (11_001, 11_000):
        debit = debit_data(order, amount=amount, statement_line=fresh("debit"), takes_back=line)
        assert shop.harness.send_bank_events(bank_debited(debit)) == []
        named = (debit["statement_line"], "--reverses", line)
        ran.append(cli("suspense", "debit", "sim", *named, *BY_TWO, "--json"))
    assert ran[0].exit_code == 1
    assert "the credit was 110.00 CNY" in ran[0].err
    assert (ran[1].exit_code, ran[1].json["cost"]) == (0, 1_000), ran[1].err
    shop.harness.relay()
    emitted = [event.data for event in shop.harness.emitted if event.type == "order.unfunded"]
    of_order = [data for data in emitted if data["order_id"] == order["order_id"]]
    assert [(data["amount"], data["remaining"]) for data in of_order] == [(10_000, 0)]
    assert in_suspense(shop, line) == []
    assert in_suspense(shop, debit["statement_line"]) == []
    books_are_right(cli)
    # The payer's bank did not take the surplus after all.
    bank.sends_back(bank.submitted[0].end_to_end_id)
    shop.harness.collect_returns()
    assert in_suspense(shop, line) == [1_000]


def test_surplus_return_settling_after_an_unmatch_leaves_the_remainder_in_suspense(
    cli: Holdfast,
    make_harness: Callable[[ScriptedBank], Harness],
    shop: Shop,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    bank = ScriptedBank(submit=[NO_ANSWER, SETTLED], find=[SETTLED])
    shop.harness = make_harness(bank)
    _, line = a_surplus(shop)
    assert cli("suspense", "return", "sim", line, *BY_TWO).exit_code == 0
    shop.harness.relay()
    shop.harness.delayed.clear()
    shop.harness.execute("UPDATE credit_returns SET sent_at = sent_at - interval '1 minute'")
    ended = cli("suspense", "resolve", "sim", line, "--not-paid", "--evidence", "letter 4711", *BY_TWO[2:])
    assert ended.exit_code == 0, ended.err
    assert cli("suspense", "undo", "sim", line, *BY_TWO).exit_code == 0
    assert in_suspense(shop, line) == [11_000]
    ask_about_ended(shop.harness)
    assert in_suspense(shop, line) == [10_000]
    books_are_right(cli)
    refused = cli("book", "write-off", "sim", line, *BY_TWO)
    assert refused.exit_code == 1, refused.err
    assert "partly returned" in refused.err, refused.err
    assert cli("suspense", "return", "sim", line, *BY_TWO).exit_code == 0
    shop.harness.relay()
    assert [transfer.amount_minor for transfer in bank.submitted] == [1_000, 10_000]
    assert in_suspense(shop, line) == []
    books_are_right(cli)
    # Either may come back, whichever went first.
    for sent, suspended in zip(bank.submitted, (1_000, 11_000), strict=True):
        bank.sends_back(sent.end_to_end_id)
        shop.harness.collect_returns()
        assert in_suspense(shop, line) == [suspended]
        books_are_right(cli)
