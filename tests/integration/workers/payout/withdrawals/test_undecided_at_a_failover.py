"""
A request that was undecided at a failover ends as it did on the old primary, in any order of events.

The database is the promoted standby. What the old primary did since is known only to the bank.
"""

import pytest
from msgspec.structs import replace
from sqlalchemy import event as sql_event

from infra.postgres.roles import role_name
from infra.rabbitmq.topology import PAYMENT_BANK
from tests.integration.workers.payout.withdrawals.withdrawal_support import money
from tests.workflow_support.banks import NO_ANSWER, ScriptedBank, UnreliableBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid, refund_requested
from tests.workflow_support.harness import database_engine
from tests.workflow_support.schedules import a_run, allow_schedules
from workers.ordering.store import delete_processed_events
from workers.payout.bank import BankUnavailable
from workers.payout.ids import end_to_end_id_of, payout_id_of
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery.replay import store as replay_store
from workers.recovery.restore_reconciliation import find_decisions
from workers.recovery.undecided_withdrawals import review_undecided

ACCEPTED = ["accepted"]
REJECTED = ["insufficient_funds"]
KINDS = ("waiting", "counted", "run")


@pytest.fixture(scope="module")
def payout_engine(database_url):
    with database_engine(database_url) as engine:

        @sql_event.listens_for(engine, "connect")
        def as_payout_worker(connection, _record):
            connection.execute(f'SET ROLE "{role_name("payout")}"')
            connection.commit()

        yield engine


class Failover:
    """One seller on the standby, and the steps of the recovery."""

    def __init__(self, harness, platform, payout_engine):
        self.harness = harness
        self.platform = platform
        self.shop = platform.shop
        self.engine = payout_engine
        self.bank = UnreliableBank()
        self.held = []
        harness.execute("UPDATE shops SET refund_days = 30 WHERE shop_id = :shop", shop=self.shop)
        self.seller = harness.a_seller(platform)

    def has_due_hold(self, amount, *, is_funded=True):
        order = order_data(splits={self.seller: amount})
        self.harness.send_orders(order_paid(self.shop, order))
        if is_funded:
            self.harness.send_bank_events(bank_credited(credit_data(order)))
        self.harness.pass_protection(self.shop, order["order_id"])
        self.held.append(
            self.harness.value("SELECT hold_id FROM holds WHERE order_id = :o", o=order["order_id"])
        )

    def has_undecided(self, kind, amount, *, is_paid):
        harness = self.harness
        request = self.platform.withdraws(self.seller, amount)
        if kind == "run":
            allow_schedules(harness, self.shop)
            harness.send_seller_requests(self.platform.sets_schedule(self.seller))
            request = a_run(self.shop, self.seller, amount)
        self._book(request, is_paid=is_paid)
        if kind == "counted":
            counted = (
                "UPDATE password_attempts SET state = 'counted', counted_at = now() WHERE event_id = :id"
            )
            harness.execute(counted, id=request.envelope.id)
        return request

    def _book(self, request, *, is_paid):
        self.harness.book_withdrawals(request)
        self.harness.delayed += self.harness.commands
        self.harness.commands = []
        if is_paid:
            payout_id = payout_id_of(self.shop, request.data.withdrawal_id)
            self.bank.statuses[end_to_end_id_of(payout_id)] = BankStatus.SETTLED

    def promote(self):
        self.restored_to = self.harness.value("""
            INSERT INTO high_water_marks (mark_id, at, server_started_at, database_oid, outbox_id, link_id)
            VALUES (gen_random_uuid(), clock_timestamp(), 'epoch', 0, 0, 0) RETURNING at""")

    def detect(self):
        self.harness.execute(
            """WITH checked AS (DELETE FROM high_water_marks)
               INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, server)
               VALUES (gen_random_uuid(), :since, clock_timestamp(), '{}')""",
            since=self.restored_to,
        )

    def begin_replay(self):
        self.harness.execute(
            "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (:since, now(), 'ada', 'test')",
            since=self.restored_to,
        )

    def replay_withdrawal(self, amount, *, is_paid):
        request = replace(self.platform.withdraws(self.seller, amount), is_replayed=True)
        self._book(request, is_paid=is_paid)
        self.work()
        assert not self.blocks_replay(request)
        return request

    def blocks_replay(self, request):
        with self.harness.engine.connect() as connection:
            return bool(replay_store.find_not_taken_in(connection, [request.key]))

    def end_replay(self):
        with self.harness.engine.begin() as connection:
            replay_store.give_up_replay(connection)

    def release(self):
        self.harness.release(self.held.pop(0))

    def work(self):
        """Let the payout worker do all that it can."""
        states = "SELECT state, recovery_state FROM withdrawals WHERE shop_id = :shop ORDER BY payout_id"
        before = None
        while before != (before := self.harness.execute(states, shop=self.shop)):
            review_undecided(self.engine, self.bank)
            self.harness.fire_timers("decide_runs")
            self.harness.fire_timers("check_password")

    def go(self, *steps):
        for step in steps:
            getattr(self, step)()
            self.work()

    def answers(self, request):
        return [
            event.data.get("reason") or "accepted"
            for event in self.harness.emitted
            if event.type.endswith((".accepted", ".rejected"))
            and event.data["event_id"] == request.envelope.id
        ]

    def available(self):
        return money(self.harness, self.platform, self.seller)[0]

    def findings(self, amount):
        [id_] = self.bank.statuses
        listed = [
            ListedTransfer(
                position=1, end_to_end_id=id_, status=BankStatus.SETTLED, amount_minor=amount, currency="CNY"
            )
        ]
        return [
            finding.what
            for finding in find_decisions(self.engine, lambda: listed)[1]
            if finding.subject == id_
        ]


@pytest.fixture
def failover(harness, platform, payout_engine):
    yield Failover(harness, platform, payout_engine)
    for table in ("high_water_marks", "forgotten", "replays", "pending_events"):
        harness.execute(f"DELETE FROM {table}")


RECOVERY = ("promote", "detect", "begin_replay", "end_replay")


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("released_after", RECOVERY)
def test_already_paid_withdrawal_is_accepted_once_a_later_hold_is_released(failover, kind, released_after):
    failover.has_due_hold(10_77)
    request = failover.has_undecided(kind, 14_30, is_paid=True)
    failover.has_due_hold(41_71)
    for step in RECOVERY:
        failover.go(step)
        if step == released_after:
            failover.go("release", "release")
    assert failover.answers(request) == ACCEPTED
    assert failover.available() == 38_18


@pytest.mark.parametrize(("amount", "answer"), [(50_00, ACCEPTED), (60_00, REJECTED)])
def test_withdrawal_unknown_to_the_bank_stays_undecided_until_due_holds_are_released(
    failover, amount, answer
):
    request = failover.has_undecided("waiting", amount, is_paid=False)
    failover.has_due_hold(50_00)
    failover.has_due_hold(50_00, is_funded=False)
    failover.go(*RECOVERY)
    assert failover.answers(request) == []
    failover.go("release")
    assert failover.answers(request) == answer


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("kind", ["counted", "run"])
@pytest.mark.parametrize("steps", ["work release second", "work second release", "release work second"])
@pytest.mark.parametrize(("paid", "held"), [("second", 50_00), ("second", 100_00), ("first", 50_00)])
def test_only_the_request_that_the_bank_paid_is_accepted(failover, kind, steps, paid, held):
    requests = {"first": failover.has_undecided(kind, 50_00, is_paid=paid == "first")}
    failover.has_due_hold(held)
    for step in (*RECOVERY[:3], *steps.split()):
        if step == "second":
            requests[step] = failover.replay_withdrawal(50_00, is_paid=paid == step)
        else:
            getattr(failover, step)()
    failover.go("work", "end_replay")
    for name, request in requests.items():
        assert failover.answers(request) == (ACCEPTED if name == paid else REJECTED), name
    assert failover.available() == held - 50_00


def test_two_already_paid_withdrawals_are_accepted_once_their_holds_are_released(failover):
    first = failover.has_undecided("waiting", 50_00, is_paid=True)
    failover.has_due_hold(50_00)
    failover.has_due_hold(30_00)
    failover.go(*RECOVERY[:3], "release")
    second = failover.replay_withdrawal(30_00, is_paid=True)
    failover.go("end_replay", "release")
    assert failover.answers(first) == ACCEPTED
    assert failover.answers(second) == ACCEPTED


def test_new_withdrawal_cannot_take_the_money_that_a_paid_one_awaits(failover):
    paid = failover.has_undecided("waiting", 50_00, is_paid=True)
    failover.has_due_hold(30_00)
    failover.has_due_hold(30_00)
    failover.go(*RECOVERY, "release")
    new = failover.has_undecided("waiting", 30_00, is_paid=False)
    failover.go("work", "release")
    assert failover.answers(paid) == ACCEPTED
    assert failover.answers(new) == REJECTED


def test_paid_withdrawal_that_is_never_funded_remains_a_recovery_finding(harness, failover):
    request = failover.has_undecided("waiting", 50_00, is_paid=True)
    failover.go(*RECOVERY)
    assert failover.answers(request) == []
    assert failover.findings(50_00) == ["transfer_unknown_to_us"]
    harness.execute("UPDATE replays SET finished_at = finished_at - interval '2 minutes'")
    failover.work()
    assert failover.answers(request) == REJECTED
    assert failover.findings(50_00) == ["transfer_paid_though_refused"]


def test_unanswered_bank_query_leaves_the_withdrawal_undecided(failover):
    request = failover.has_undecided("waiting", 50_00, is_paid=True)
    failover.go("promote")
    failover.detect()
    with pytest.raises(BankUnavailable):
        review_undecided(failover.engine, ScriptedBank(find=[NO_ANSWER]))
    failover.has_due_hold(50_00)
    failover.go("release")
    assert failover.answers(request) == ACCEPTED


def test_rejection_after_a_failover_waits_only_until_data_loss_is_ruled_out(harness, failover):
    request = failover.has_undecided("waiting", 50_00, is_paid=False)
    failover.go("promote")
    assert failover.answers(request) == []
    harness.execute("DELETE FROM high_water_marks")
    failover.work()
    assert failover.answers(request) == REJECTED


@pytest.fixture
def sold(harness, failover):
    """An order of 100.00 that is released and withdrawn."""
    order = harness.released_order(failover.shop, splits={failover.seller: 100_00})
    harness.seller_withdraws(failover.platform.withdraws(failover.seller, 100_00))
    return order


@pytest.fixture
def refund(harness, failover, sold):
    """A deferred refund of 40.00 of that order."""
    request = refund_requested(failover.shop, sold, {failover.seller: 40_00})
    with harness.backlog(PAYMENT_BANK):
        assert harness.send_buyer_requests(request) == []
    return request


@pytest.mark.parametrize("is_replayed", [False, True])
@pytest.mark.parametrize("released_after", RECOVERY)
def test_deferred_refund_is_accepted_once_the_due_hold_is_released(
    harness, failover, refund, released_after, is_replayed
):
    failover.has_due_hold(50_00)
    for step in RECOVERY:
        for action in (step, "release") if step == released_after else (step,):
            getattr(failover, action)()
            harness.send_buyer_requests(replace(refund, is_replayed=is_replayed))
            assert not failover.blocks_replay(refund)
    assert failover.answers(refund) == ACCEPTED
    assert failover.available() == 10_00


def test_a_refund_that_was_rejected_and_sent_again_is_paid_once(harness, failover, sold, refund):
    failover.has_due_hold(100_00)
    failover.go(*RECOVERY[:3])
    harness.send_buyer_requests(refund)
    failover.release()
    again = replace(refund_requested(failover.shop, sold, {failover.seller: 40_00}), is_replayed=True)
    harness.send_buyer_requests(refund, again)
    failover.end_replay()
    harness.send_buyer_requests(refund)
    assert failover.answers(refund) == REJECTED
    assert failover.answers(again) == ACCEPTED


@pytest.mark.parametrize("is_paid", [False, True])
def test_withdrawal_is_funded_before_a_waiting_refund_only_if_already_paid(
    harness, failover, refund, is_paid
):
    failover.has_due_hold(50_00)
    failover.go(*RECOVERY[:3])
    harness.send_buyer_requests(refund)
    withdrawal = failover.replay_withdrawal(50_00, is_paid=is_paid)
    failover.go("end_replay")
    failover.release()
    for _ in range(2):
        if not failover.answers(refund):
            harness.send_buyer_requests(refund)
        with harness.engine.begin() as connection:
            delete_processed_events(connection)
        failover.work()
    expected = (ACCEPTED, REJECTED) if is_paid else (REJECTED, ACCEPTED)
    assert (failover.answers(withdrawal), failover.answers(refund)) == expected


@pytest.mark.parametrize("is_replayed", [True, False], ids=["replayed", "undecided at the restore point"])
@pytest.mark.parametrize(("is_paid", "answer", "left"), [(True, ACCEPTED, 0), (False, REJECTED, 90_00)])
def test_card_refund_stops_a_lost_withdrawal_unless_the_bank_has_paid_it(
    failover, is_replayed, is_paid, answer, left
):
    harness = failover.harness
    shop = CardShop(harness, fee_bps=1_000)
    failover = Failover(harness, harness.platform(shop.id), failover.engine)
    order = shop.order(splits={failover.seller: 100_00})
    shop.settle(line("payment", order))
    harness.pass_protection(shop.id, order["order_id"])
    harness.fire_timers("release_hold")
    shop.notify(order, "re_1", "refund refunded", 100_00)
    if not is_replayed:
        request = failover.has_undecided("waiting", 90_00, is_paid=is_paid)
    failover.go("promote", "detect", "begin_replay")
    if is_replayed:
        request = failover.replay_withdrawal(90_00, is_paid=is_paid)
    failover.go("end_replay")
    assert failover.answers(request) == answer
    assert failover.available() == left
