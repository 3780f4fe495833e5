"""Setting and ending schedules, and the runs that the payout worker accepts."""

from datetime import timedelta
from itertools import permutations

import pytest
from msgspec.structs import replace
from sqlalchemy import text

from accounting.audit.run import CHECKS
from holdfast.office.history.withdrawal_history import trace_withdrawal
from holdfast.office.payouts.commands import RejectWithdrawal
from holdfast.office.payouts.pause_commands import PausePayouts, ResumePayouts
from holdfast.office.sellers.commands import freeze_seller
from holdfast.office.sellers.password_commands import ResetPassword
from holdfast.office.shops.terms.commands import UpdateShop
from infra.messaging.outbox import CommandRow
from infra.rabbitmq.topology import PAYMENT_BANK, PAYOUT_SELLER
from schemas.outgoing import FreezeReason
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    OVER_LIMIT,
    change_password,
    money,
    payout_of,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.banks import SETTLED, ScriptedBank, UnreliableBank
from tests.workflow_support.commands import execute
from tests.workflow_support.days import today
from tests.workflow_support.events import (
    PASSWORD,
    WRONG_PASSWORD,
    bank_debited,
    debit_data,
    fresh,
    refund_requested,
)
from tests.workflow_support.links import by_agent
from tests.workflow_support.races import side_by_side
from tests.workflow_support.schedules import a_run, allow_schedules
from workers.ordering.handlers import record_failure
from workers.payout.instructions import BankStatus, TransferAnswer
from workers.recovery.replay.store import ask_for_replay, find_not_taken_in, give_up_replay
from workers.recovery.undecided_withdrawals import review_undecided
from workers.relay.reconciler import sweep

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

ENDED = ("withdrawal.rejected", "unknown_schedule")
INVALID = ("withdrawal.rejected", "invalid_data")
DAY = timedelta(days=1)
BLOCKED = TransferAnswer(BankStatus.REJECTED, "AC06")


@pytest.fixture
def platform(harness):
    platform = harness.platform(harness.a_shop())
    allow_schedules(harness, platform.shop)
    return platform


@pytest.fixture
def seller(harness, platform):
    """A seller with 100.00 and a daily schedule."""
    seller = harness.a_seller(platform, available=10_000)
    assert answers(harness.send_seller_requests(platform.sets_schedule(seller))) == [None]
    harness.emitted.clear()
    return seller


def answers(emitted):
    return [
        event.data.get("reason") for event in emitted if event.type in {"seller.accepted", "seller.rejected"}
    ]


def endings(emitted):
    return [
        (event.data["schedule_id"], event.data["reason"])
        for event in emitted
        if event.type.endswith("_ended")
    ]


def runs(harness, platform, seller, amount=10_000, **changes):
    return withdrawal_answers(harness.seller_withdraws(a_run(platform.shop, seller, amount, **changes)))


def test_scheduled_run_is_paid_without_a_link_or_password(harness, platform, seller):
    run = by_agent(a_run(platform.shop, seller, 10_000, event_id=fresh("schedule")))
    accepted, submitted = harness.seller_withdraws(run)
    assert (accepted.type, accepted.data["schedule_id"]) == ("withdrawal.accepted", "sch-1")
    assert (submitted.type, submitted.data["amount"]) == ("payout.submitted", 10_000)
    assert money(harness, platform, seller) == (0, 10_000)


@pytest.mark.parametrize("wrong", [4, 5])
def test_scheduled_run_leaves_failed_attempts_and_lockout_unchanged(harness, platform, seller, wrong):
    for _ in range(wrong):
        harness.send_seller_requests(platform.sets_schedule(seller, "guess", password=WRONG_PASSWORD))
    assert answers(harness.emitted) == ["wrong_password"] * wrong
    assert runs(harness, platform, seller) == [ACCEPTED]
    lockout = "SELECT failed_attempts, locked_until IS NOT NULL FROM sellers WHERE seller_id = :s"
    assert harness.execute(lockout, s=seller) == [(wrong, wrong == 5)]


@pytest.mark.parametrize(
    "sealed",
    [{"schedule_id": "x"}, {"destination_id": "x"}, {"currency": "EUR"}, {"interval": "monthly"}, {"day": 2}],
)
def test_schedule_differing_from_its_encrypted_terms_is_rejected(harness, platform, seller, sealed):
    event = platform.sets_schedule(seller, "sch-2", interval="weekly", day=1, sealed=sealed)
    [answer] = harness.send_seller_requests(event)
    assert answer.data["detail"] == f"sealed.{next(iter(sealed))}: differs from the unencrypted field"


@pytest.mark.parametrize("has", ["page", "option"])
def test_schedule_is_rejected_unless_seller_page_and_shop_option_are_enabled(harness, platform, has):
    seller = harness.a_seller(platform)
    harness.execute(
        "UPDATE shops SET scheduled_payouts = false WHERE shop_id = :s"
        if has == "page"
        else "UPDATE sender_keys SET revoked_at = now() WHERE sender_id = :s",
        s=platform.shop,
    )
    assert answers(harness.send_seller_requests(platform.sets_schedule(seller))) == ["schedules_disabled"]


def test_schedule_id_cannot_be_reused_for_other_terms_or_after_replacement(harness, platform, seller):
    def sets(*arguments, **terms):
        return harness.send_seller_requests(platform.sets_schedule(seller, *arguments, **terms))

    assert [event.type for event in sets()] == ["seller.accepted"]
    assert answers(sets(interval="weekly", day=1)) == ["conflicting_duplicate"]
    assert answers(sets("sch-2", destination_id="d-9")) == ["unknown_destination"]
    assert endings(sets("euro", currency="EUR")) == []
    assert endings(sets("sch-2")) == [("sch-1", "replaced")]
    assert answers(sets()) == ["conflicting_duplicate"]
    assert runs(harness, platform, seller) == [ENDED]
    assert runs(harness, platform, seller, schedule_id="sch-2") == [ACCEPTED]


@pytest.mark.parametrize(
    "wrong",
    [
        lambda: {"due": today() + DAY},
        lambda: {"due": today() - DAY},
        lambda: {"withdrawal_id": "w-mine"},
        lambda: {"destination_id": "d-2"},
        lambda: {"currency": "EUR"},
    ],
    ids=["early", "before the schedule", "id", "destination", "currency"],
)
def test_invalid_run_is_rejected_without_blocking_the_valid_one(harness, platform, seller, wrong):
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    assert runs(harness, platform, seller, **wrong()) == [INVALID]
    assert harness.execute("SELECT FROM withdrawals WHERE seller_id = :s", s=seller) == []
    assert runs(harness, platform, seller) == [ACCEPTED]


def test_run_for_another_seller_or_day_is_rejected(harness, platform, seller):
    other = harness.a_seller(platform, available=500)
    assert runs(harness, platform, other, 500) == [ENDED]
    tomorrow = (today() + DAY).isoweekday()
    harness.send_seller_requests(platform.sets_schedule(other, interval="weekly", day=tomorrow))
    for due in (today(), today() + DAY, today() - 6 * DAY):
        assert runs(harness, platform, other, 500, due=due) == [INVALID]


def test_another_request_cannot_use_up_the_id_of_a_run(harness, platform, seller):
    run = a_run(platform.shop, seller, 10_000)
    other = harness.a_seller(platform, available=500)
    id_ = run.data.withdrawal_id
    squatters = (
        platform.withdraws(other, 500, withdrawal_id=id_, event_id=id_),
        a_run(platform.shop, other, 500, withdrawal_id=id_),
    )
    assert sorted(withdrawal_answers(harness.seller_withdraws(*squatters))) == [INVALID, ENDED]
    assert withdrawal_answers(harness.seller_withdraws(run)) == [ACCEPTED]


@pytest.mark.parametrize("same_event_id", [True, False])
@pytest.mark.parametrize("how", ["in one batch", "in turn", "at once"])
def test_two_schedulers_with_different_amounts_give_one_payout(harness, platform, seller, how, same_event_id):
    event_id = fresh("e") if same_event_id else None
    both = [a_run(platform.shop, seller, amount, event_id=event_id) for amount in (4_000, 5_000)]
    if how == "at once":
        side_by_side(*(lambda request=request: harness.book_withdrawals(request) for request in both))
        harness.run()
    else:
        for batch in [both] if how == "in one batch" else zip(both):
            harness.seller_withdraws(*batch)
    assert withdrawal_answers(harness.emitted) == [ACCEPTED]
    [paid] = [transfer.amount_minor for transfer in harness.bank.submitted]
    assert paid == 4_000 or (how, paid) == ("at once", 5_000)
    assert money(harness, platform, seller) == (10_000 - paid, paid)


def _reset_password(harness, platform, seller):
    request = platform.enrols(seller, password=NEW_PASSWORD)
    harness.send_seller_requests(request)
    reset = ResetPassword(shop=platform.shop, seller=seller, event=request.envelope.id, why="forgotten")
    for operator in ("ada", "ben"):
        execute(harness, reset, operator=operator, approver=None)


ENDS = {
    "cancelled": lambda platform, seller: platform.cancels_schedule(seller),
    "replaced": lambda platform, seller: platform.sets_schedule(seller, "sch-2"),
    "password_changed": lambda platform, seller: platform.changes_password(
        seller, old=PASSWORD, new=NEW_PASSWORD
    ),
    "destination_removed": lambda platform, seller: platform.removes_destination(seller, "d-1"),
}


@pytest.mark.parametrize("reason", ENDS)
def test_scheduled_payout_is_rejected_if_an_earlier_queued_request_ends_its_schedule(
    harness, platform, seller, reason
):
    with harness.backlog(PAYOUT_SELLER):
        assert runs(harness, platform, seller) == []
        harness.book_seller_requests(ENDS[reason](platform, seller))
    # A run that finds a password check under way looks again a moment later.
    harness.fire_timers()
    assert endings(harness.emitted) == [("sch-1", reason)]
    assert withdrawal_answers(harness.emitted) == [ENDED]
    assert money(harness, platform, seller) == (10_000, 0)


def test_a_password_reset_ends_the_schedule(harness, platform, seller):
    _reset_password(harness, platform, seller)
    assert set(endings(harness.emitted)) == {("sch-1", "password_changed")}
    assert runs(harness, platform, seller) == [ENDED]


def test_removing_another_destination_does_not_end_a_schedule(harness, platform, seller):
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    assert endings(harness.send_seller_requests(platform.removes_destination(seller, "d-2"))) == []


@pytest.mark.parametrize("order", list(permutations(["set", "check", "cancel"])))
def test_a_cancelled_schedule_never_runs_whichever_is_processed_first(harness, platform, order):
    seller = harness.a_seller(platform, available=10_000)
    steps = {
        "set": lambda: harness.book_seller_requests(platform.sets_schedule(seller)),
        "check": harness.run,
        "cancel": lambda: harness.book_seller_requests(platform.cancels_schedule(seller)),
    }
    for step in (*order, "check"):
        steps[step]()
    in_time = order == ("set", "check", "cancel")
    assert answers(harness.emitted) == (
        [None] * 2 if in_time else ["unknown_schedule", "conflicting_duplicate"]
    )
    assert runs(harness, platform, seller) == [ENDED]


def test_a_cancellation_ends_one_schedule_once_even_for_a_suspended_shop(harness, platform, seller):
    other = harness.a_seller(platform)
    harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :s", s=platform.shop)
    assert runs(harness, platform, seller) == [("withdrawal.rejected", "shop_suspended")]
    emitted = harness.send_seller_requests(*map(platform.cancels_schedule, (other, seller, seller)))
    assert sorted(map(str, answers(emitted))) == ["None", "None", "unknown_schedule"]
    assert endings(emitted) == [("sch-1", "cancelled")]


@pytest.mark.parametrize("script", [BLOCKED, SETTLED], ids=["failed", "returned"])
def test_failed_or_returned_run_ends_its_schedule_unlike_other_payouts(make_harness, script):
    harness = make_harness(ScriptedBank(submit=[script]))
    platform = harness.platform(harness.a_shop())
    allow_schedules(harness, platform.shop)
    seller = harness.a_seller(platform, available=10_000)
    harness.send_seller_requests(platform.sets_schedule(seller))
    for event, ended in (
        (platform.withdraws(seller, 1), []),
        (a_run(platform.shop, seller, 9), ["payout_failed"]),
    ):
        harness.seller_withdraws(event)
        if script is SETTLED:
            harness.bank.sends_back(harness.bank.submitted[-1].end_to_end_id, "AC06")
            harness.collect_returns()
        assert [reason for _, reason in endings(harness.emitted)] == ended
    assert money(harness, platform, seller) == (10_000, 0)


def test_queued_chargeback_causes_a_scheduled_payout_to_be_rejected_rather_than_reduced(
    harness, platform, seller
):
    order = harness.released_order(platform.shop, splits={seller: 3_000})
    with harness.backlog(PAYMENT_BANK):
        assert runs(harness, platform, seller, 13_000) == []
        harness.send_bank_events(bank_debited(debit_data(order)))
    assert withdrawal_answers(harness.emitted) == [("withdrawal.rejected", "insufficient_funds")]
    assert money(harness, platform, seller) == (10_000, 0)


def test_cooling_off_freezes_and_limits_apply_to_a_run(harness, platform):
    cooling, frozen, limited = sellers = [harness.a_seller(platform, available=10_000) for _ in range(3)]
    change_password(harness, platform, cooling)
    with harness.transactions.begin("freeze_seller") as work:
        freeze_seller(work, platform.shop, frozen, reason=FreezeReason.REVIEW, is_silent=False)
    set_limits(harness, platform.shop, limited, per_withdrawal=100)
    for seller in sellers:
        password = NEW_PASSWORD if seller == cooling else PASSWORD
        harness.send_seller_requests(platform.sets_schedule(seller, password=password))
    assert [runs(harness, platform, seller) for seller in sellers] == [
        [COOLING_OFF],
        [("withdrawal.pending", "under_review")],
        [OVER_LIMIT],
    ]
    assert harness.bank.submitted == []


@pytest.mark.parametrize("second_is_replayed", [False, True])
@pytest.mark.parametrize("run_is_first", [True, False])
def test_run_and_withdrawal_are_funded_in_order_of_arrival(
    harness, platform, seller, run_is_first, second_is_replayed
):
    events = [platform.withdraws(seller, 4_000), a_run(platform.shop, seller, 10_000)]
    first, second = reversed(events) if run_is_first else events
    harness.book_withdrawals(first)
    harness.book_withdrawals(replace(second, is_replayed=second_is_replayed))
    harness.commands.reverse()
    harness.run()
    harness.fire_timers()
    assert money(harness, platform, seller) == ((0, 10_000) if run_is_first else (6_000, 4_000))


@pytest.mark.parametrize("first_is_deferred", [False, True])
@pytest.mark.parametrize("run_is_first", [True, False])
def test_replay_keeps_arrival_order_of_run_and_withdrawal_despite_a_waiting_refund(
    harness, platform, seller, run_is_first, first_is_deferred
):
    """
    The restored database contains only the first request, still undecided. Before the restore, the
    first was paid and the second was rejected, so the replay must give the same results.
    """
    events = [platform.withdraws(seller, 4_000), a_run(platform.shop, seller, 10_000)]
    first, second = reversed(events) if run_is_first else events
    harness.book_withdrawals(first)
    with harness.transactions.begin("replay") as work:
        assert ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
    try:
        harness.receive_escrow_events(
            refund_requested(platform.shop, {"order_id": fresh("lost")}, {seller: 1})
        )
        assert harness.value("SELECT count(*) FROM pending_events") == 1
        if first_is_deferred:
            harness.run()
            assert withdrawal_answers(harness.emitted) == []
        harness.book_withdrawals(replace(second, is_replayed=True))
        harness.commands.reverse()
        harness.run()
        harness.fire_timers()
        review_undecided(harness.engine, UnreliableBank())
        harness.fire_timers()
        assert money(harness, platform, seller) == ((0, 10_000) if run_is_first else (6_000, 4_000))
        assert withdrawal_answers(harness.emitted) == [
            ACCEPTED,
            ("withdrawal.rejected", "insufficient_funds"),
        ]
    finally:
        harness.execute("DELETE FROM pending_events")
        harness.execute("DELETE FROM deferred_commands")
        with harness.engine.begin() as connection:
            give_up_replay(connection)


@pytest.mark.parametrize("run_is_first", [True, False])
def test_replayed_withdrawals_wait_until_an_earlier_failed_refund_event_is_discarded(
    harness, platform, seller, run_is_first
):
    events = [platform.withdraws(seller, 4_000), a_run(platform.shop, seller, 10_000)]
    first, second = reversed(events) if run_is_first else events
    failed, waiting = (
        refund_requested(platform.shop, {"order_id": fresh("order")}, {seller: 10_000}) for _ in range(2)
    )
    with harness.engine.begin() as connection:
        record_failure(connection, [failed])
    harness.book_withdrawals(first)
    with harness.transactions.begin("replay") as work:
        assert ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
    try:
        harness.receive_escrow_events(waiting)
        harness.book_withdrawals(replace(second, is_replayed=True))
        harness.run()
        harness.fire_timers()
        assert withdrawal_answers(harness.emitted) == []
        # An operator discards it. The refund that waits for the replay must not hold it up.
        harness.execute("DELETE FROM pending_events WHERE has_failed")
        harness.fire_timers()
        harness.fire_timers()
        review_undecided(harness.engine, UnreliableBank())
        harness.fire_timers()
        assert money(harness, platform, seller) == ((0, 10_000) if run_is_first else (6_000, 4_000))
    finally:
        harness.execute("DELETE FROM pending_events")
        harness.execute("DELETE FROM deferred_commands")
        with harness.engine.begin() as connection:
            give_up_replay(connection)


@pytest.mark.parametrize("is_run", [True, False])
def test_withdrawal_undecided_at_the_restore_point_waits_until_the_replay_gets_there(
    harness, platform, seller, is_run
):
    harness.book_withdrawals(
        a_run(platform.shop, seller, 4_000) if is_run else platform.withdraws(seller, 4_000)
    )
    with harness.transactions.begin("replay") as work:
        assert ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
    try:
        harness.execute("UPDATE replays SET reached_at = since - interval '1 minute' WHERE state = 'asked'")
        harness.run()
        harness.fire_timers()
        assert money(harness, platform, seller) == (10_000, 0)
        harness.execute("UPDATE replays SET reached_at = since WHERE state = 'asked'")
        harness.fire_timers()
        assert money(harness, platform, seller) == (6_000, 4_000)
    finally:
        with harness.engine.begin() as connection:
            give_up_replay(connection)


def test_decide_runs_command_cannot_pay_a_withdrawal_with_a_wrong_password(harness, platform, seller):
    harness.book_withdrawals(platform.withdraws(seller, 4_000, password=WRONG_PASSWORD))
    harness.handle(
        CommandRow("payout.bank", "decide_runs", f'{{"payout_ids": ["{payout_of(harness, seller)}"]}}')
    )
    harness.run()
    assert withdrawal_answers(harness.emitted) == [("withdrawal.rejected", "wrong_password")]


def test_lost_run_command_is_resent_and_a_duplicate_pays_once(harness, platform, seller):
    harness.book_withdrawals(a_run(platform.shop, seller, 4_000))
    lost = harness.commands.pop()
    assert sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)["undecided_runs"] == 1
    harness.run()
    harness.handle(lost, lost)
    assert money(harness, platform, seller) == (6_000, 4_000)


def test_replayed_scheduled_payout_wins_over_a_new_one_with_its_event_id(harness, platform, seller):
    event_id = fresh("e")
    new = a_run(platform.shop, seller, 3_000, event_id=event_id)
    lost = replace(a_run(platform.shop, seller, 10_000, event_id=event_id), is_replayed=True)
    with harness.transactions.begin("replay") as work:
        assert ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
    try:
        assert harness.seller_withdraws(new) == []
        harness.book_withdrawals(lost)
        with harness.engine.connect() as connection:
            assert find_not_taken_in(connection, [lost.key]) == {lost.key}
        harness.execute("DELETE FROM pending_events")
        harness.run()
    finally:
        with harness.engine.begin() as connection:
            give_up_replay(connection)
    harness.seller_withdraws(new)
    assert withdrawal_answers(harness.emitted) == [ACCEPTED]
    assert money(harness, platform, seller) == (0, 10_000)


@pytest.mark.parametrize(
    ("change", "check"),
    [
        (
            "UPDATE password_attempts SET state = 'refused' WHERE purpose = 'schedule'",
            "schedules_had_a_password",
        ),
        ("UPDATE payout_schedules SET ended_at = NULL, end_reason = NULL", "schedules_had_a_password"),
        ("UPDATE sellers SET password_changed_at = now()", "schedules_had_a_password"),
        ("UPDATE destinations SET removed_at = now()", "schedules_had_a_password"),
        ("UPDATE withdrawals SET schedule_id = 'sch-2'", "runs_had_a_schedule"),
        ("UPDATE withdrawals SET requested_at = now() - interval '1 day'", "runs_had_a_schedule"),
        ("UPDATE withdrawals SET reserved_at = now() + interval '1 hour'", "runs_had_a_schedule"),
    ],
)
def test_audit_finds_a_run_or_schedule_not_authorised_by_a_password(harness, platform, seller, change, check):
    runs(harness, platform, seller)
    harness.send_seller_requests(platform.sets_schedule(seller, "sch-2", currency="EUR"))
    harness.send_seller_requests(platform.cancels_schedule(seller))
    [statement] = [audit_check.statement for audit_check in CHECKS if audit_check.name == check]
    broken = text(f"SELECT count(*) FROM ({statement}) AS one WHERE broken IS NOT FALSE")
    with harness.engine.connect() as connection:
        assert connection.scalar(broken) == 0
        own = f"{change} {'AND' if 'WHERE' in change else 'WHERE'} seller_id = :s"
        connection.execute(text(own), {"s": seller})
        assert connection.scalar(broken) > 0


def test_the_trace_of_a_run_shows_its_schedule(harness, platform, seller):
    run = a_run(platform.shop, seller, 10_000)
    harness.seller_withdraws(run)
    harness.send_seller_requests(platform.cancels_schedule(seller))
    with harness.engine.connect() as connection:
        history = trace_withdrawal(connection, platform.shop, run.data.withdrawal_id, outbox=False)
    steps = [entry.what for entry in history.timeline()]
    assert steps[:2] == [
        "daily schedule sch-1 set with the seller's password",
        "withdrawal.requested arrived",
    ]
    assert steps[-1] == "schedule sch-1 ended: cancelled"


def test_runs_need_the_shops_scheduled_payouts_option(harness, platform, seller):
    def add(**options):
        return execute(harness, UpdateShop(shop=platform.shop, **options))

    assert "scheduled_payouts" not in add(scheduled_payouts=False).data
    assert runs(harness, platform, seller) == [("withdrawal.rejected", "schedules_disabled")]
    assert add(scheduled_payouts=True).warning is None
    assert add(fee_bps=0).data["scheduled_payouts"] is True
    assert runs(harness, platform, seller) == [ACCEPTED]
    assert (
        "shop page enable"
        in execute(harness, UpdateShop(shop=harness.a_shop(), scheduled_payouts=True)).warning
    )


@pytest.mark.parametrize(("stop", "ended"), [("debt", []), ("rejection", ["payout_rejected"])])
def test_schedule_ends_if_operators_rather_than_a_debt_stop_its_unsent_payout(harness, platform, stop, ended):
    seller = harness.a_seller(platform)
    order = harness.released_order(platform.shop, splits={seller: 10_000})
    harness.send_seller_requests(platform.sets_schedule(seller))
    execute(harness, PausePayouts(shop=platform.shop, why="x"))
    [accepted] = harness.seller_withdraws(a_run(platform.shop, seller, 10_000))
    if stop == "debt":
        harness.send_bank_events(bank_debited(debit_data(order)))
    else:
        reject = RejectWithdrawal(shop=platform.shop, withdrawal=accepted.data["withdrawal_id"], why="x")
        for operator in ("ada", "ben"):
            execute(harness, reject, operator=operator)
    execute(harness, ResumePayouts(shop=platform.shop, why="x"))
    harness.run()
    assert [
        event.data["reason"] for event in harness.emitted if event.type == "seller.schedule_ended"
    ] == ended
    assert harness.bank.submitted == []
    assert money(harness, platform, seller) == (10_000 if ended else 0, 0)
