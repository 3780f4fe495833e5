"""Card refunds and chargebacks: the shop's events, what is refused, and what operators can undo."""

import threading
from uuid import uuid4

import pytest
from sqlalchemy import event, text

from accounting.audit.invariants import settlements as audit
from accounting.errors import CommandFailed
from holdfast.office.cards.loss_commands import CorrectCardOrder
from holdfast.office.cards.overcharges import find_overcharges
from holdfast.office.history.order_history import trace_order
from holdfast.office.refunds.card_commands import CancelRefund
from holdfast.office.refunds.commands import SettleRefund
from infra.postgres.roles import grant_roles, role_name
from tests.integration.workers.payment.settlements.card_support import (
    emitted,
    let_all_share,
    of,
    paid,
    payable,
    refunds,
    request,
    send,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line
from tests.workflow_support.commands import execute
from tests.workflow_support.earlier_releases import paired
from tests.workflow_support.events import an_event, fresh, order_data, order_paid, refund_requested
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.shop_books import assert_books_agree
from workers.escrow.clawbacks.booking import make_clawbacks
from workers.escrow.clawbacks.store import Clawback
from workers.payment.orders.handlers import receive_orders
from workers.query.records.status import find_order_statuses
from workers.relay.reconciler import sweep


def status(shop, order):
    with shop.harness.engine.connect() as connection:
        [found] = find_order_statuses(connection, [(shop.id, order["order_id"])]).values()
    return found


def cancel(shop, refund_id):
    return shop.command(CancelRefund(shop=shop.id, refund=refund_id, why="never made"))


@pytest.mark.parametrize(("chargeback", "left"), [(10_000, {}), (4_000, {"held": 6_000})])
def test_chargeback_booked_before_the_hold_exists_reduces_the_hold(shop, chargeback, left):
    harness = shop.harness
    order = shop.order_data()
    receive_orders(harness.transactions, [order_paid(shop.id, order)])
    delayed, harness.commands = harness.commands, []
    shop.settle(line("payment", order))
    shop.settle(line("chargeback", order, -chargeback))
    harness.commands += delayed
    harness.run()
    assert of(shop) == left


def test_refund_requests_for_fully_deducted_order_emit_only_one_more_funded_event(shop):
    order = paid(shop)
    shop.settle(line("refund", order, -10_000))
    for minor in (800, 9_200):
        request(shop, order, minor)
        assert [event.get("credited") for event in emitted(shop, "order.funded")] == [None, 800]
        assert_books_agree(shop.harness.engine, shop.id)
    with shop.harness.engine.connect() as connection:
        traced = trace_order(connection, shop.id, order["order_id"], outbox=False).events
    assert sum(event["type"] == "order.funded" for event in traced) == 2
    assert of(shop) == {}
    assert audit_findings(shop.harness.engine) == {}


def test_entries_settle_oldest_refund_first_and_reversals_reopen_newest_first(shop):
    order = paid(shop)
    first = request(shop, order, 3_000)
    second = request(shop, order, 2_000)
    shop.settle(line("refund", order, -4_000))
    assert refunds(shop) == [("settled", 0), ("ready", 1_000)]
    shop.settle(line("refund", order, -1_000))
    shop.settle(line("refund_reversal", order, 2_500))
    assert refunds(shop) == [("ready", 500), ("ready", 2_000)]
    assert [(event["refund_id"], event["reason"]) for event in emitted(shop, "refund.failed")] == [
        (second, "reversed_by_provider"),
        (first, "reversed_by_provider"),
    ]
    shop.settle(line("refund", order, -2_500))
    settled = [
        event for event in shop.harness.emitted if (event.shop, event.type) == (shop.id, "refund.settled")
    ]
    assert [event.data["refund_id"] for event in settled] == [first, second, first, second]
    assert of(shop) == {"held": 5_000}
    assert emitted(shop, "order.unfunded") == []
    with shop.harness.engine.connect() as connection:
        seen = [
            event.what
            for event in trace_order(connection, shop.id, order["order_id"], outbox=False).timeline()
        ]
    assert seen.count("emitted refund.settled") == 4
    assert seen.count("emitted refund.failed") == 2


def test_later_refund_request_moves_the_deduction_to_the_named_seller(shop):
    order = paid(shop, s_1=6_000, s_2=4_000)
    shop.settle(line("refund", order, -3_000))
    let_all_share(shop)
    assert of(shop) == {"held": 4_200}
    assert of(shop, "s-2") == {"held": 2_800}
    request(shop, order, {"s-2": 3_000})
    assert of(shop) == {"held": 6_000}
    assert of(shop, "s-2") == {"held": 1_000}
    assert [len(emitted(shop, type_)) for type_ in ("refund.settled", "order.funded")] == [1, 1]
    assert shop.credited(order) == [10_000]
    assert shop.surplus() == 0


def test_two_dispute_refunds_in_one_batch_are_offset_against_the_chargeback(shop):
    order = paid(shop, s_1=6_000, s_2=4_000)
    ids = {"s-1": fresh("d"), "s-2": fresh("d")}
    for seller, id_ in ids.items():
        send(
            shop,
            "dispute.opened",
            dispute_id=id_,
            order_id=order["order_id"],
            reason="x",
            seller_ids=[seller],
        )
    shop.settle(line("chargeback", order, -5_000))
    resolutions = [
        {"dispute_id": id_, "refunds": [{"seller_id": s, "amount": 2_500}]} for s, id_ in ids.items()
    ]
    shop.harness.send_buyer_requests(
        *(an_event(f"/shops/{shop.id}", "dispute.resolved", r) for r in resolutions)
    )
    shop.release(order)
    assert of(shop) == {"available": 3_500}
    assert of(shop, "s-2") == {"available": 1_500}


def test_after_refund_window_only_loss_assignment_moves_a_deduction_between_sellers(shop):
    order = paid(shop, s_1=6_000, s_2=4_000)
    shop.release(order)
    shop.settle(line("refund", order, -3_000))
    request(shop, order, {"s-2": 3_000})
    assert [event["reason"] for event in emitted(shop, "refund.rejected")] == ["not_refundable"]
    shop.assign(order, "re_1", {"s-2": 3_000})
    assert of(shop) == {"available": 6_000}
    assert of(shop, "s-2") == {"available": 1_000}


@pytest.mark.parametrize(("gone", "left"), [(1_000, ({"available": 6_000}, {})), (1_001, None)])
def test_moving_a_loss_after_the_release_never_creates_a_debt(new_shop, gone, left):
    shop = new_shop(refund_days=30)
    order = paid(shop, s_1=6_000, s_2=4_000)
    shop.release(order)
    shop.settle(line("refund", order, -3_000))
    spent = Clawback(
        claim_id=uuid4(),
        shop_id=shop.id,
        seller_id="s-2",
        currency=shop.currency,
        amount_minor=gone,
        cause="operator",
        reason="x",
        name="c-1",
        operator="ada",
    )
    with shop.harness.transactions.begin("spend") as work:
        make_clawbacks(work, [spent])
    before = of(shop), of(shop, "s-2")
    request(shop, order, {"s-2": 3_000})
    assert (of(shop), of(shop, "s-2")) == (left or before)
    assert [event["reason"] for event in emitted(shop, "refund.rejected")] == (
        [] if left else ["insufficient_funds"]
    )


def test_refund_request_racing_its_report_entry_reduces_the_hold_once(shop, database_url):
    orders = [shop.order() for _ in range(12)]
    shop.settle(*(line("payment", order) for order in orders))
    settlement_id = shop.report(*(line("refund", order, -3_000) for order in orders))
    with database_engine(database_url) as engine:
        other = Harness(engine)

        def ask():
            for order in orders:
                other.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 3_000}))

        (asking := threading.Thread(target=ask)).start()
        shop.entry(-36_000, settlement_id)
        asking.join()
        other.close()
    assert of(shop) == {"held": 84_000}
    assert set(refunds(shop)) == {("settled", 0)}
    assert shop.surplus() == 0


def test_fully_charged_back_order_shows_as_refunded_until_the_chargeback_is_reversed(shop):
    order = paid(shop, s_1=6_000, s_2=4_000)
    dispute_id = fresh("d")
    shop.settle(line("chargeback", order, -10_000))
    found = status(shop, order)
    assert found.state == "refunded"
    assert found.why is None
    assert of(shop) == {}
    assert shop.surplus() == 0
    send(shop, "dispute.opened", dispute_id=dispute_id, order_id=order["order_id"], reason="fraud")
    shop.settle(line("chargeback_reversal", order))
    shop.release(order)
    assert shop.why(order) == "disputed"
    assert of(shop) == {"held": 6_000}
    send(shop, "dispute.resolved", dispute_id=dispute_id, refunds=[])
    assert of(shop) == {"available": 6_000}
    assert of(shop, "s-2") == {"available": 4_000}
    assert shop.surplus() == 0


def test_deductions_exceeding_order_are_booked_only_once_platform_balance_covers_them(shop):
    order = paid(shop)
    other = shop.order(20_000)
    request(shop, order, 3_000)
    shop.settle(line("refund", order, -3_000))
    shop.settle(line("chargeback", order, -10_000), line("payment", other))
    shop.release(order)
    assert shop.why(order) == "bank_debit"
    assert shop.credited(other) == [0]
    assert shop.surplus() == 0
    shop.deposit(2_500)
    assert of(shop) == {"held": 20_000}
    assert shop.balances()["fees"] == 500
    assert shop.surplus() == 0
    shop.settle(line("chargeback_reversal", order))
    assert of(shop) == {"held": 20_000, "available": 7_000}
    assert payable(shop) == 3_500


def test_overpayment_belongs_to_neither_the_shop_nor_the_seller(shop):
    order = shop.order()
    shop.settle(line("payment", order, 12_000))
    shop.release(order)
    assert of(shop) == {"available": 10_000}
    assert payable(shop) == 1_000
    assert shop.surplus() == 0
    shop.settle(line("refund", order, -2_000))
    assert shop.balances() == {"bank_cash": -11_000, "available": 10_000, "fees": 1_000}


@pytest.mark.parametrize("together", [True, False])
def test_the_charge_and_refund_of_a_cancelled_order_cancel_out(shop, together):
    order = shop.order()
    send(shop, "order.cancelled", order_id=order["order_id"])
    lines = [line("payment", order, fee=200), line("refund", order, -4_000), line("refund", order, -6_000)]
    for some in [lines] if together else [[provider_line] for provider_line in lines]:
        shop.settle(*some)
    assert shop.balances() == {"bank_cash": -800, "fees": 800}
    assert shop.surplus() == 0
    assert emitted(shop, "order.funded") == emitted(shop, "order.unfunded") == []


def test_repeated_report_entry_id_is_booked_again_only_after_its_reversal(shop):
    order = shop.order()
    shop.settle(payment := line("payment", order))
    shop.settle(line("capture_reversal", order, -10_000), payment, line("payment", shop.order(1)))
    assert shop.credited(order) == [10_000]
    assert emitted(shop, "order.unfunded") == []
    shop.settle(refund := line("refund", order, -1_000))
    shop.settle(refund)
    assert shop.credited(order) == [9_000]


@pytest.mark.parametrize("released", ["never", "before the request", "after the request"])
def test_cancelling_a_refund_returns_what_the_provider_has_not_paid(new_shop, released):
    shop = new_shop(refund_days=30, fee_bps=1_000)
    order = paid(shop, s_1=6_000, s_2=4_000)
    shop.release(*[order][: released == "before the request"])
    refund_id = request(shop, order, {"s-1": 1_000, "s-2": 4_000})
    shop.release(*[order][: released == "after the request"])
    shop.settle(line("refund", order, -400))
    assert cancel(shop, refund_id).data["amount"] == 4_600
    assert [event["reason"] for event in emitted(shop, "refund.failed")] == ["cancelled"]
    shop.release(order)
    assert of(shop) == {"available": 5_040}
    assert of(shop, "s-2") == {"available": 3_600}
    assert refunds(shop) == [("cancelled", 0)]
    assert payable(shop) == 960
    assert shop.surplus() == 0
    assert [hold.refunded_minor for hold in status(shop, order).holds] == [400, 0]
    with pytest.raises(CommandFailed, match="already cancelled"):
        cancel(shop, refund_id)

    # The part that was paid fails too.
    shop.settle(line("refund_reversal", order, 400))
    cancel(shop, refund_id)
    assert of(shop) == {"available": 5_400}
    assert payable(shop) == 1_000
    assert shop.surplus() == 0


def test_cancelled_refund_that_the_provider_pays_anyway_is_deducted_once(shop):
    order = paid(shop)
    cancel(shop, request(shop, order, 3_000))
    shop.settle(line("refund", order, -3_000))
    assert of(shop) == {"held": 7_000}


def test_unpaid_order_can_be_cancelled_after_its_refund_is_cancelled(shop):
    order = shop.order()
    cancel(shop, request(shop, order, 3_000))
    assert of(shop) == {"held": 10_000}
    send(shop, "order.cancelled", order_id=order["order_id"])
    assert of(shop) == {}


def test_reported_card_refund_or_bank_transfer_refund_cannot_be_cancelled(shop):
    order = paid(shop)
    by_transfer = order_data(splits={"s-1": 100}, currency=shop.currency)
    shop.harness.send_orders(order_paid(shop.id, by_transfer))
    reported = request(shop, order, 3_000)
    shop.report(line("refund", order, -1_000))
    for refund_id, error in (
        (reported, "has reported a refund"),
        (request(shop, by_transfer, 100), "only a card refund"),
        ("unknown", "has no refund"),
    ):
        with pytest.raises(CommandFailed, match=error):
            cancel(shop, refund_id)


def test_shop_can_pay_the_remainder_of_a_partly_settled_refund(shop):
    order = paid(shop)
    refund_id = request(shop, order, 5_000)
    shop.settle(line("refund", order, -3_000))
    shop.command(SettleRefund(shop=shop.id, refund=refund_id, why="cash"))
    assert of(shop) == {"held": 5_000}
    assert shop.balances()["fees"] == 3_000
    assert payable(shop) == 1_000
    shop.settle(line("refund_reversal", order, 3_000))
    assert of(shop) == {"held": 5_000, "refundable": 3_000}
    assert payable(shop) == 1_000
    shop.settle(line("chargeback", order, -4_000))
    assert of(shop) == {"held": 1_000, "refundable": 3_000}
    assert shop.surplus() == 0


def overcharges(shop):
    with shop.harness.engine.connect() as connection:
        return [(row["twice"], row["remedy"]) for row in find_overcharges(connection, shop.id)]


# The events that 0.3.1 booked, the seller's balance, the overcharge, and the right balance.
_PAIRED = {
    "recorded afterwards": ([("refund", 3_000), ("request", 3_000)], 4_000, 3_000, 7_000),
    "two lines": ([("request", 5_000), ("refund", 3_000), ("refund", 2_000)], 0, 5_000, 5_000),
    "taken from the refund": ([("request", 8_000), ("refund", 5_000), ("refund", 3_000)], 0, 2_000, 2_000),
    "released since": ([("refund", 3_000), ("request", 3_000), ("release", 0)], 4_000, 3_000, 7_000),
    "never settled": ([("request", 4_000), ("release", 0), ("chargeback", 4_000)], 6_000, 0, 6_000),
    "beyond the order": ([("request", 500), ("refund", 500), ("chargeback", 10_000)], 9_500, 0, 0),
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("case", _PAIRED)
def test_order_deducted_twice_by_an_older_version_is_listed_and_correctable(shop, case):
    steps, had, twice, right = _PAIRED[case]
    order = paid(shop)
    correct_one = paid(shop, s_2=10_000)
    with paired(shop, order), paired(shop, correct_one):
        shop.settle(line("chargeback", correct_one, -1_000))
        for kind, minor in steps:
            if kind == "request":
                request(shop, order, minor)
            elif kind == "release":
                shop.release(order)
            else:
                shop.settle(line(kind, order, -minor))
    correct = CorrectCardOrder(shop=shop.id, order=order["order_id"], why="not compensated")

    shop.scan()
    sweep(shop.harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
    shop.harness.run()
    assert of(shop).get("held", of(shop).get("available", 0)) == had
    assert overcharges(shop) == [(twice, "correct")]
    assert shop.command(correct).data["amount"] == twice
    shop.release(order)
    assert of(shop) == ({"available": right} if right else {})
    assert overcharges(shop) == []
    assert shop.surplus() == 0
    assert len(emitted(shop, "refund.settled")) == 1
    assert bool(emitted(shop, "hold.restored") or emitted(shop, "seller.debit_reversed")) == bool(twice)
    for id_ in (order["order_id"], correct_one["order_id"]):
        with pytest.raises(CommandFailed, match="needs no correction"):
            shop.command(CorrectCardOrder(shop=shop.id, order=id_, why="again"))


@pytest.mark.parametrize("account", ["held", "available"])
def test_overcharge_goes_to_the_shop_if_it_has_already_compensated_the_seller(new_shop, account):
    shop = new_shop(refund_days=30)
    order = paid(shop)
    with paired(shop, order):
        if account == "available":
            shop.release(order)
        shop.settle(line("refund", order, -3_000))
        refund_id = request(shop, order, 3_000)
    with pytest.raises(CommandFailed, match="provider overcharges"):
        cancel(shop, refund_id)
    shop.command(SettleRefund(shop=shop.id, refund=refund_id, why="the shop paid the seller"))
    assert of(shop) == {account: 4_000}
    assert shop.balances()["fees"] == 3_000
    assert overcharges(shop) == []


def test_report_entries_that_pairing_left_unbooked_are_booked_by_the_overdue_scan(shop):
    lost = paid(shop)
    captured = shop.order(splits={"s-2": 10_000})
    failed = paid(shop, s_3=10_000)
    with paired(shop, lost), paired(shop, failed):
        # Pairing left payments in parts open, as any release leaves the lines of an unknown order.
        parts = [line("payment", captured, minor, reference="unknown") for minor in (6_000, 4_001)]
        shop.settle(line("chargeback", lost, -10_000), *parts)
        shop.settle(line("refund", failed, -3_000), line("other", failed, 3_000), line("fee", gross=1))
    shop.harness.execute(
        "UPDATE settlement_lines SET order_reference = :reference"
        " WHERE (provider, order_reference) = (:provider, 'unknown')",
        reference=captured["provider_reference"],
        provider=shop.provider,
    )
    assert of(shop) == {"held": 10_000}
    assert shop.credited(captured) == [0]
    shop.scan()
    sweep(shop.harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
    shop.harness.run()
    assert of(shop) == {}
    assert shop.credited(captured) == [10_000]
    assert overcharges(shop) == [(3_000, "resolve")]


def test_worker_roles_have_the_grants_for_card_chargebacks_and_refund_cancellations(
    harness, database_url, new_shop
):
    shop = new_shop(refund_days=30)
    shop.deposit(5_000)
    order = paid(shop, s_1=6_000, s_2=4_000)
    shop.release(order)
    with harness.engine.begin() as connection:
        grant_roles(connection)
    with database_engine(database_url) as engine:
        role = ["bank_events"]
        event.listen(
            engine,
            "begin",
            lambda connection: connection.exec_driver_sql(f"SET LOCAL ROLE {role_name(role[0])}"),
        )
        shop.harness = restricted = Harness(engine)
        handle = restricted.handle

        def as_its_worker(*rows):
            before, role[0] = (
                role[0],
                {"escrow": "escrow", "payout": "payout"}.get(rows[0].queue[:6], role[0]),
            )
            handle(*rows)
            role[0] = before

        restricted.handle = as_its_worker
        shop.settle(
            line("payment", order, 500), line("refund", order, -6_000), line("chargeback", order, -5_000)
        )
        role[0] = "escrow"
        refund_id = request(shop, order, {"s-2": 4_000})
        role[0] = "bank_events"
        shop.settle(line("refund_reversal", order, 6_000), line("chargeback_reversal", order, 5_000))
        shop.settle(line("refund", order, -1_500))
        role[0] = "approvals"
        execute(restricted, CancelRefund(shop=shop.id, refund=refund_id, why="never made"))
        restricted.close()
    shop.harness = harness
    assert of(shop) == {"available": 6_000}
    assert of(shop, "s-2") == {"available": 3_000}
    assert shop.surplus() == 0


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE refund_parts SET cancelled_minor = 1",
        "UPDATE payments SET missing_minor = missing_minor + 1 WHERE missing_minor > 0",
        "UPDATE payments SET card_rest_minor = 1",
        "UPDATE holds SET taken_back_minor = 0",
        "UPDATE card_adjustments SET amount_minor = amount_minor + 1",
        "UPDATE card_adjustments SET refund_key = gen_random_uuid()",
    ],
)
def test_audit_finds_a_loss_that_is_not_borne_exactly_once(shop, statement):
    order = paid(shop)
    request(shop, order, 3_000)
    shop.settle(line("chargeback", order, -4_000))
    [check] = [check for check in audit.CHECKS if check.name == "card_losses_count_once"]
    query = text(f"SELECT count(*) FROM ({check.statement}) AS c WHERE broken IS NOT FALSE")
    with shop.harness.engine.connect() as connection:
        assert connection.scalar(query) == 0
        connection.execute(text(statement))
        assert connection.scalar(query) > 0


def test_audit_passes_after_the_modules_other_tests(shop):
    paid(shop)
    assert audit_findings(shop.harness.engine) == {}
    assert find_violations(shop.harness.engine) == {}
