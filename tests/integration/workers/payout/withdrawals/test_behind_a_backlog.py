"""Releases and withdrawals wait for earlier events in a backlogged queue, which take effect first."""

import pytest

from accounting.audit.run import run_audit
from holdfast.monitoring.gauges import read_gauges
from infra.messaging.outbox import CommandRow
from infra.rabbitmq.topology import ESCROW_DISPUTE, PAYMENT_BANK, PAYMENT_INTAKE, PAYOUT_SELLER
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    OVER_LIMIT,
    let_time_pass,
    money,
    payout_of,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import (
    PASSWORD,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    order_data,
    order_paid,
    register_signers,
)
from workers.ordering.handlers import record_failure

INSUFFICIENT_FUNDS = ("withdrawal.rejected", "insufficient_funds")


@pytest.fixture(autouse=True)
def _audit_passes(engine):
    yield
    with engine.begin() as connection:
        register_signers(connection)
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        failed = {finding.check.name for finding in run_audit(connection) if finding.violations}
    # No relay extends the chain here.
    assert failed <= {"postings_are_chained_in_time"}


@pytest.fixture
def seller(harness, platform):
    return harness.a_seller(platform)


@pytest.fixture
def order(harness, platform, seller):
    return harness.released_order(platform.shop, splits={seller: 10_000})


@pytest.fixture
def earlier(request, harness, platform, seller, order):
    """Return the queue of the named event, and a function that processes it."""
    return {
        "password change": (
            PAYOUT_SELLER,
            lambda: harness.send_seller_requests(
                platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD)
            ),
        ),
        "removal": (
            PAYOUT_SELLER,
            lambda: harness.send_seller_requests(platform.removes_destination(seller, "d-1")),
        ),
        "debit": (PAYMENT_BANK, lambda: harness.send_bank_events(bank_debited(debit_data(order)))),
    }[request.param]


@pytest.fixture
def review(unmigrated_cli, platform):
    return lambda verdict, operator: unmigrated_cli(
        "withdrawal", verdict, platform.shop, "w", "--why", "checked", "--by", operator
    )


def a_due_hold(harness, platform, seller):
    order = order_data(splits={seller: 10_000})
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(platform.shop, order["order_id"])
    return order


def cool_off(harness, platform, seller, *amounts):
    """Let withdrawals cool off until their timers are due."""
    harness.send_seller_requests(platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))
    harness.send_seller_requests(platform.changes_password(seller, old=NEW_PASSWORD, new=PASSWORD))
    for amount in amounts:
        request = platform.withdraws(seller, amount)
        assert withdrawal_answers(harness.seller_withdraws(request)) == [COOLING_OFF]
    let_time_pass(harness, seller)
    harness.emitted.clear()


def test_a_release_waits_for_an_earlier_bank_debit(harness, platform, seller):
    order = a_due_hold(harness, platform, seller)
    with harness.backlog(PAYMENT_BANK):
        harness.fire_timers("release_hold")
        harness.send_bank_events(bank_debited(debit_data(order)))
    assert harness.value("SELECT state FROM holds WHERE seller_id = :s", s=seller) == "held"


def test_the_metric_names_the_queue_that_a_release_waits_for(harness, platform, seller):
    def awaited():
        with harness.engine.begin() as connection:
            gauges = {family.name: family for family in read_gauges(connection)}
        samples = gauges["holdfast_oldest_deferred_seconds"].samples
        return [sample.labels["waits_for"] for sample in samples if sample.value > 0]

    a_due_hold(harness, platform, seller)
    harness.execute("DELETE FROM queue_progress")
    harness.execute("INSERT INTO queue_progress VALUES (:queue, clock_timestamp())", queue=PAYMENT_BANK)
    with harness.backlog(ESCROW_DISPUTE):
        harness.fire_timers("release_hold")
        assert awaited() == [ESCROW_DISPUTE]
    assert awaited() == []
    assert money(harness, platform, seller) == (10_000, 0)


def test_a_withdrawal_waits_for_an_earlier_enrolment(harness, platform):
    harness.released_order(platform.shop, splits={"new": 10_000})
    request = platform.withdraws("new", 4_000)
    with harness.backlog(PAYOUT_SELLER):
        harness.seller_withdraws(request)
        harness.send_seller_requests(platform.enrols("new"))
    harness.seller_withdraws(request)
    assert withdrawal_answers(harness.emitted) == [COOLING_OFF]


@pytest.mark.parametrize(
    ("earlier", "reason"),
    [
        ("password change", "wrong_password"),
        ("removal", "unknown_destination"),
        ("debit", "insufficient_funds"),
    ],
    indirect=["earlier"],
)
def test_queued_password_change_account_removal_or_debit_rejects_a_later_withdrawal(
    harness, platform, seller, earlier, reason
):
    queue, process = earlier
    with harness.backlog(queue):
        harness.seller_withdraws(platform.withdraws(seller, 4_000))
        process()
    harness.fire_timers("check_password")
    assert withdrawal_answers(harness.emitted) == [("withdrawal.rejected", reason)]
    assert harness.bank.submitted == []


@pytest.mark.parametrize(
    ("earlier", "answer"),
    [
        ("password change", ("withdrawal.pending", "under_review")),
        ("removal", ("withdrawal.rejected", "unknown_destination")),
        ("debit", INSUFFICIENT_FUNDS),
    ],
    indirect=["earlier"],
)
def test_queued_password_change_account_removal_or_debit_stops_a_cooled_off_withdrawal(
    harness, platform, seller, earlier, answer
):
    queue, process = earlier
    cool_off(harness, platform, seller, 4_000)
    with harness.backlog(queue):
        harness.fire_timers("resume_withdrawal")
        process()
    harness.fire_timers("resume_withdrawal")
    assert withdrawal_answers(harness.emitted) == [answer]
    assert harness.bank.submitted == []


def test_only_as_many_pending_withdrawals_are_rejected_as_the_debt_needs(harness, platform, seller, order):
    small = harness.released_order(platform.shop, splits={seller: 2_000})
    cool_off(harness, platform, seller, 6_000, 6_000)
    harness.send_bank_events(bank_debited(debit_data(small)))
    assert sorted(withdrawal_answers(harness.fire_timers("resume_withdrawal"))) == [
        ACCEPTED,
        INSUFFICIENT_FUNDS,
    ]
    assert money(harness, platform, seller) == (4_000, 6_000)


def test_debt_does_not_reject_a_withdrawal_possibly_paid_before_a_data_loss(harness, platform, seller, order):
    cool_off(harness, platform, seller, 4_000)
    harness.send_bank_events(bank_debited(debit_data(order)))
    harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), clock_timestamp(), '{}')"
    )
    emitted = harness.fire_timers("resume_withdrawal")
    harness.execute("DELETE FROM forgotten")
    assert withdrawal_answers(emitted) == [ACCEPTED]


def test_operators_cannot_approve_a_withdrawal_of_charged_back_money(harness, platform, order, review):
    seller = order["splits"][0]["seller_id"]
    set_limits(harness, platform.shop, seller, per_withdrawal=1)
    request = platform.withdraws(seller, 4_000, withdrawal_id="w")
    assert withdrawal_answers(harness.seller_withdraws(request)) == [OVER_LIMIT]
    assert review("approve", "ada").exit_code == 0
    harness.send_bank_events(bank_debited(debit_data(order)))
    refused = review("approve", "grace")
    assert refused.exit_code == 1
    assert "has incurred a debt" in refused.err
    assert [review("reject", operator).exit_code for operator in ("ada", "grace")] == [0, 0]
    assert harness.value("SELECT owed_minor FROM receivables WHERE seller_id = :s", s=seller) == 0


def an_approved_withdrawal(harness, platform, seller, review):
    """Approve a withdrawal of 4,000; its transfer waits in the outbox."""
    set_limits(harness, platform.shop, seller, per_withdrawal=1)
    request = platform.withdraws(seller, 4_000, withdrawal_id="w")
    assert withdrawal_answers(harness.seller_withdraws(request)) == [OVER_LIMIT]
    assert [review("approve", operator).exit_code for operator in ("ada", "grace")] == [0, 0]
    return CommandRow("payout.bank", "submit_transfer", f'{{"payout_ids": ["{payout_of(harness, seller)}"]}}')


@pytest.mark.parametrize(
    ("earlier", "reason", "available"),
    [("removal", "destination_removed", 10_000), ("debit", "insufficient_funds", 0)],
    indirect=["earlier"],
)
def test_queued_account_removal_or_debit_fails_a_withdrawal_that_was_approved_later(
    harness, platform, seller, review, *, earlier, reason, available
):
    queue, process = earlier
    submission = an_approved_withdrawal(harness, platform, seller, review)
    with harness.backlog(queue):
        harness.handle(submission)
        process()
    assert [event.data["reason"] for event in harness.emitted if event.type == "payout.failed"] == [reason]
    assert harness.bank.submitted == []
    assert money(harness, platform, seller) == (available, 0)
    assert (
        harness.execute("SELECT 1 FROM receivables WHERE seller_id = :s AND owed_minor > 0", s=seller) == []
    )


@pytest.mark.usefixtures("order")
def test_an_approved_withdrawal_is_paid_once_the_queues_have_caught_up(harness, platform, seller, review):
    submission = an_approved_withdrawal(harness, platform, seller, review)
    with harness.backlog(ESCROW_DISPUTE):
        harness.handle(submission)
        assert harness.bank.submitted == []
    assert [transfer.amount_minor for transfer in harness.bank.submitted] == [4_000]


def test_blocked_release_waits_for_events_that_arrived_before_it_was_unblocked(harness, platform, seller):
    order = order_data(splits={seller: 10_000})
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(platform.shop, order["order_id"])
    # As an unresolved bank debit would, which leaves no time behind once operators have resolved it.
    block = "UPDATE payments SET missing_minor = :minor WHERE order_id = :order"
    harness.execute(block, minor=1, order=order["order_id"])
    harness.fire_timers("release_hold")
    harness.processed_until = harness.value("SELECT clock_timestamp()")
    harness.execute(block, minor=0, order=order["order_id"])
    hold_id = harness.value("SELECT hold_id FROM holds WHERE seller_id = :s", s=seller)
    harness.release(hold_id)
    assert money(harness, platform, seller) == (0, 0)
    harness.processed_until = harness.value("SELECT clock_timestamp()")
    harness.release(hold_id)
    assert money(harness, platform, seller) == (10_000, 0)


def test_debit_that_failed_before_its_order_was_booked_blocks_the_order(harness, platform, seller):
    order = order_data(splits={seller: 10_000})
    debit = bank_debited(debit_data(order))
    with harness.engine.begin() as connection:
        record_failure(connection, [debit])
    with harness.backlog(PAYMENT_BANK):
        harness.send_orders(order_paid(platform.shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
        harness.pass_protection(platform.shop, order["order_id"])
        harness.fire_timers("release_hold")
    assert harness.value("SELECT state FROM holds WHERE seller_id = :s", s=seller) == "held"
    harness.execute("DELETE FROM pending_events")
    with harness.backlog(PAYMENT_BANK):
        pass
    assert money(harness, platform, seller) == (10_000, 0)


@pytest.mark.parametrize("queue", [PAYMENT_INTAKE, PAYMENT_BANK])
def test_debit_waits_for_the_order_and_credit_that_it_reverses(harness, queue):
    shop = harness.a_shop(funding="announced")
    order = order_data()
    steps = {
        PAYMENT_INTAKE: lambda: harness.send_orders(order_paid(shop, order)),
        PAYMENT_BANK: lambda: harness.send_bank_events(bank_credited(credit_data(order))),
    }
    slow = steps.pop(queue)
    debit = bank_debited(debit_data(order))
    [prompt] = steps.values()
    with harness.backlog(queue):
        prompt()
        harness.send_bank_events(debit)
        slow()
    harness.send_bank_events(debit)
    harness.execute("DELETE FROM pending_events")
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers("release_hold")
    assert [event.type for event in harness.emitted if event.type in {"order.unfunded", "hold.released"}] == [
        "order.unfunded"
    ]


def a_card_seller(harness):
    """Return a shop, its platform, and an order of 100.00 for the enrolled `s-1` that is held."""
    shop = CardShop(harness)
    platform = harness.platform(shop.id)
    harness.send_seller_requests(platform.enrols("s-1"))
    return shop, platform, shop.order()


def fail(harness, event):
    with harness.engine.begin() as connection:
        record_failure(connection, [event])


def recover(harness, event):
    harness.send_bank_events(event)
    harness.fire_timers("match_credits")
    with harness.backlog(PAYMENT_BANK):
        harness.execute("DELETE FROM pending_events")


@pytest.mark.parametrize("other_sales", [0, 9_000], ids=["debit", "credit"])
def test_withdrawal_waits_while_a_bank_entry_that_includes_a_chargeback_is_retried(harness, other_sales):
    shop, platform, order = a_card_seller(harness)
    shop.settle(line("payment", order))
    shop.release(order)
    others = [line("payment", shop.order(splits={"s-2": other_sales}))] if other_sales else []
    settlement_id = shop.report(line("chargeback", order, -4_000), *others)
    net = other_sales - 4_000
    data = {"bank_reference": settlement_id, "amount": abs(net), "currency": shop.currency}
    entry = bank_credited(credit_data(data)) if net > 0 else bank_debited(debit_data(data))
    fail(harness, entry)
    harness.seller_withdraws(platform.withdraws("s-1", 10_000))
    assert money(harness, platform, "s-1") == (10_000, 0)
    recover(harness, entry)
    harness.fire_timers("check_password")
    assert withdrawal_answers(harness.emitted)[-1] == INSUFFICIENT_FUNDS
    assert money(harness, platform, "s-1") == (6_000, 0)


def test_settlements_orders_are_not_released_while_its_credit_reversal_is_retried(harness):
    shop, platform, order = a_card_seller(harness)
    settlement_id = shop.report(line("payment", order))
    shop.entry(10_000, settlement_id)
    data = {"bank_reference": settlement_id, "amount": 10_000, "currency": shop.currency}
    fail(harness, reversal := bank_debited(debit_data(data)))
    shop.release(order)
    assert money(harness, platform, "s-1") == (0, 0)
    recover(harness, reversal)
    assert shop.credited(order) == [0]
    assert money(harness, platform, "s-1") == (0, 0)
