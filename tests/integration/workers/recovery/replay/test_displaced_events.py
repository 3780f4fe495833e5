"""A replay reports each lost event whose id or business key a newer event has taken, and no other."""

from contextlib import nullcontext

import pytest
from sqlalchemy import text

from holdfast.office.payouts.commands import ResolveWithdrawal
from holdfast.office.payouts.pause_commands import ResumePayouts
from schemas.inbound import INBOUND
from schemas.reasons import Reason
from tests.integration.workers.payout.identity.passwords.replay_steps import in_doubt, poll, replaying, scan
from tests.integration.workers.recovery.replay.lost_stream import Stream, deliver, verify
from tests.unit.schemas.schema_examples import VALID_DATA
from tests.workflow_support import events as sent
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.cards import CardShop, loss_assigned
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, an_event, fresh, order_data, order_paid
from tests.workflow_support.harness import ask_about_ended
from tests.workflow_support.links import enable_page, link_requested
from tests.workflow_support.schedules import allow_schedules
from workers.escrow.disputes.refunds import refund_key_of
from workers.escrow.disputes.working_set import rejection_of
from workers.ordering.decisions import AWAITED_QUEUES
from workers.ordering.replay_store import find_all_processed_until
from workers.payout.bank_reports.recalled_payments import compare_payees
from workers.payout.ids import end_to_end_id_of, payout_id_of
from workers.payout.instructions import BankStatus, TransferAnswer
from workers.recovery.replay.decisions import ReplayVerification
from workers.recovery.replay.finding_store import find_open_findings, record_verification
from workers.recovery.replay.remedies import NOT_VERIFIED, REMEDIES, to_decision
from workers.recovery.replay.store import find_newest_replay, give_up_replay
from workers.recovery.restore_reconciliation import find_decisions
from workers.refusals import Refused
from workers.runtime.intake import deduplicate_events, refuse_keeping_key

NEW = "an entirely new one"
STORED_FEE_REFUSAL = "refunds: `fee` is not supported until Holdfast's upgrade is finalized"
REPLAYED = sorted(type_ for type_, model in INBOUND.items() if model.HANDLING.replay)


class Market:
    """A shop whose sellers `a` and `b` have 900.00 each, and two orders of theirs that are held."""

    def __init__(self, harness):
        self.harness = harness
        self.cards = CardShop(harness)
        self.shop = self.cards.id
        self.platform = harness.platform(self.cards.id)
        self.a, self.b = (harness.a_seller(self.platform, available=90_000) for _ in range(2))

    def held(self, **card):
        order = order_data(splits={self.a: 5_000, self.b: 5_000}, **card)
        self.harness.send_orders(order_paid(self.shop, order))
        return order


@pytest.fixture
def market(harness):
    yield Market(harness)
    harness.execute("DELETE FROM replays")
    harness.execute("DELETE FROM forgotten")


def named(findings):
    return [(finding.lost.event_id, finding.later.event_id, finding.key.split()[0]) for finding in findings]


def with_id(event, event_id):
    return an_event(event.envelope.source, event.envelope.type, event.envelope.data, event_id=event_id)


def run(market, lost, newer, *, is_detected=True, forged=()):
    """Lose and replay events. If the loss is undetected, the newer ones are processed before the replay."""
    stream = Stream(market.harness)
    stream.lose(*lost)
    with replaying(market.harness) if is_detected else nullcontext():
        stream.receive(*newer)
        with nullcontext() if is_detected else replaying(market.harness):
            findings = stream.replay(is_automatic=is_detected, forged=forged)
    poll(market.harness)
    return findings


@pytest.mark.matrix(keep=5)
@pytest.mark.parametrize("type_", REPLAYED)
def test_an_event_of_any_type_whose_id_is_taken_is_reported(harness, type_):
    model = INBOUND[type_]
    event_id = fresh("e")
    source = f"/shops/{harness.a_shop()}" if model.SCOPE else "/banks/sim"
    lost = an_event(source, type_, VALID_DATA[type_], event_id=event_id)
    junk = an_event(source, type_, {model.SUBJECT: "junk", "junk": 1}, event_id=event_id)
    stream = Stream(harness)
    stream.lose(lost)
    stream.receive(
        junk if model.SCOPE else sent.bank_credited(sent.credit_data(order_data()), event_id=event_id)
    )
    [finding] = stream.replay()
    assert (finding.sender, finding.lost.type, finding.key) == (source, type_, f"event id {event_id}")
    assert finding.later.content == "invalid data" or not model.SCOPE


def orders(market, **same):
    return [
        order_paid(market.shop, order_data(splits={seller: 100}, **same)) for seller in (market.a, market.b)
    ]


def references(market):
    reference = fresh("REF")
    return [orders(market, bank_reference=spelling)[0] for spelling in (reference, reference.lower())]


def entries(build, data):
    return [build(data | {"amount": amount}) for amount in (100, 200)]


def disputes(market):
    return [sent.dispute_opened(market.shop, market.held(), dispute_id="d-1") for _ in range(2)]


def resolutions(market):
    deliver(market.harness, disputes(market)[0])
    return [sent.dispute_resolved(market.shop, "d-1", refunds) for refunds in ({market.a: 100}, {})]


def losses(market):
    order = market.held(provider=market.cards.provider, provider_reference=fresh("pi"))
    return [loss_assigned(market.shop, order, "l-1", {seller: 100}) for seller in (market.a, market.b)]


def credits_(market):
    market.cards.deposit(1_000)
    market.harness.execute(
        "INSERT INTO shop_cost_limits (shop_id, currency, credit_limit_minor) VALUES (:shop, 'CNY', 1000)",
        shop=market.shop,
    )
    return [
        sent.credit_requested(market.shop, seller, 100, credit_id="c-1") for seller in (market.a, market.b)
    ]


def links(market):
    enable_page(market.harness, market.shop)
    token = fresh("token")
    return [link_requested(market.shop, seller, token) for seller in (market.a, market.b)]


def schedules(market):
    allow_schedules(market.harness, market.shop)
    return [market.platform.sets_schedule(market.a, currency=currency) for currency in ("CNY", "EUR")]


def statements(_market):
    data = sent.statement_data(fresh("ACCOUNT"), "2026-11-23", 0)
    return [sent.statement_closed(data | {"opening": minor, "closing": minor}) for minor in (1, 2)]


# For each business key, two events that differ but share it.
RIVALS = {
    ("order.paid", "order_id"): lambda market: orders(market, order_id="o-1"),
    ("order.paid", "bank_reference"): references,
    ("order.paid", "provider"): lambda market: orders(
        market, provider=market.cards.provider, provider_reference="pi_1"
    ),
    ("bank.credited", "statement_line"): lambda _: entries(
        sent.bank_credited, sent.credit_data(order_data())
    ),
    ("bank.debited", "statement_line"): lambda _: entries(
        sent.bank_debited, sent.debit_data(order_data(), kind="charge")
    ),
    ("bank.statement_closed", "account"): statements,
    ("seller.enrolled", "seller_id"): lambda market: [
        market.platform.enrols("new", password=password) for password in (PASSWORD, NEW)
    ],
    ("seller.link_requested", "link_id"): links,
    ("seller.schedule_set", "seller_id"): schedules,
    ("withdrawal.requested", "withdrawal_id"): lambda market: [
        market.platform.withdraws(seller, 90_000, withdrawal_id="w-1") for seller in (market.a, market.b)
    ],
    ("dispute.opened", "dispute_id"): disputes,
    ("dispute.resolved", "dispute_id"): resolutions,
    ("refund.requested", "refund_id"): lambda market: [
        sent.refund_requested(market.shop, market.held(), {market.a: 100}, refund_id="r-1") for _ in range(2)
    ],
    ("loss.assigned", "order_id"): losses,
    ("credit.requested", "credit_id"): credits_,
}


def test_every_business_key_has_a_pair_of_conflicting_test_events():
    declared = {(type_, key[0]) for type_, model in INBOUND.items() for key in model.HANDLING.keys}
    # Two of these with one key have the same content.
    assert (
        declared - {("loss.withdrawn", "order_id"), ("seller.schedule_cancelled", "seller_id")}
        == RIVALS.keys()
    )


@pytest.mark.matrix(keep=5)
@pytest.mark.parametrize("key", RIVALS, ids="/".join)
def test_an_event_whose_business_key_is_taken_is_reported(market, key):
    lost, newer = RIVALS[key](market)
    findings = run(market, [lost], [newer], is_detected=False)
    assert named(findings) == [(lost.envelope.id, newer.envelope.id, key[1])]


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("key", RIVALS, ids="/".join)
def test_conflict_already_rejected_before_the_loss_is_not_reported(market, key):
    first, second = RIVALS[key](market)
    assert run(market, [first, second], []) == []


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("key", [key for key in RIVALS if key[0].startswith(("order", "withdrawal", "ref"))])
@pytest.mark.parametrize("is_first_lost", [False, True])
def test_repeating_the_first_of_two_conflicting_requests_is_not_reported_as_displacement(
    market, key, is_first_lost
):
    first, second = RIVALS[key](market)
    repeat = with_id(first, fresh("e"))
    if key[0] == "withdrawal.requested":
        repeat = market.platform.withdraws(market.a, 90_000, withdrawal_id="w-1")
    if not is_first_lost:
        deliver(market.harness, first)
    assert run(market, [first, second] if is_first_lost else [second], [repeat]) == []


def test_finding_shows_seller_and_amount_of_the_lost_and_newer_events(market):
    lost, newer = RIVALS["withdrawal.requested", "withdrawal_id"](market)
    [finding] = run(market, [lost], [newer])
    assert [str(side) for side in (finding.lost, finding.later)] == [
        f"withdrawal.requested {event.envelope.id}"
        f" (withdrawal_id w-1, seller_id {seller}, destination_id d-1, 900.00 CNY)"
        for event, seller in ((lost, market.a), (newer, market.b))
    ]


def test_finding_shows_the_fee_if_two_refunds_differ_only_in_their_fee(market):
    order = market.held()
    lost, newer = (
        sent.refund_requested(market.shop, order, {market.a: part}, refund_id="r-1")
        for part in ((100, 8), 100)
    )
    [finding] = run(market, [lost], [newer])
    assert str(finding.lost).endswith(f"100 minor units of {market.a} with a fee of 8)")
    assert str(finding.later).endswith(f"100 minor units of {market.a})")


def test_lost_refund_rejected_only_because_the_restore_undid_an_upgrade_is_reported(market):
    harness = market.harness
    order = market.held()
    part = {market.a: (100, 8)}
    deliver(harness, sent.dispute_opened(market.shop, order, dispute_id="d-1"))
    lost = [sent.refund_requested(market.shop, order, part), sent.dispute_resolved(market.shop, "d-1", part)]
    too_much = sent.refund_requested(market.shop, order, {market.b: 5_001})
    stream = Stream(harness)
    stream.lose(*lost, lost[0], too_much)
    with replaying(harness):
        # An earlier release has begun the replay, and stored these answers.
        refused = Refused(Reason.INVALID_DATA, STORED_FEE_REFUSAL)
        with harness.transactions.begin("test") as work:
            deduplicate_events(work, lost, answer_ids=lambda _: [None, None], rejection=rejection_of)
            refuse_keeping_key(work, [(event, refused) for event in lost], rejection_of)
        findings = stream.replay(is_automatic=True)
    poll(harness)
    assert [finding.lost.event_id for finding in findings] == [event.envelope.id for event in lost]
    for decision in (to_decision(finding, {}) for finding in findings):
        assert "rejected in the replay: refunds: `fee` is not supported" in decision.detail
        assert "under a new event id" in decision.remedy

    for event in lost:
        deliver(harness, with_id(event, fresh("e")))
    assert balance(harness.engine, market.shop, market.a)["held"] == 4_800


SEALED = {
    "withdrawal": lambda market, **event: market.platform.withdraws(
        market.a, 100, withdrawal_id="w-1", **event
    ),
    "removal": lambda market, **event: market.platform.removes_destination(market.a, "d-1", **event),
    "change": lambda market, **event: market.platform.changes_password(
        market.a, old=PASSWORD, new=NEW, **event
    ),
    "enrolment": lambda market, **event: market.platform.enrols("new", **event),
}


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("is_detected", [True, False])
@pytest.mark.parametrize("request_", SEALED)
def test_repeat_that_is_only_reencrypted_is_not_reported(market, request_, is_detected):
    lost, repeat = (SEALED[request_](market, event_id="e-1") for _ in range(2))
    assert lost.data.sealed != repeat.data.sealed
    assert run(market, [lost], [repeat], is_detected=is_detected) == []


@pytest.mark.parametrize("request_", SEALED)
def test_request_that_differs_only_in_its_encrypted_part_is_reported(market, request_):
    lost = SEALED[request_](market, event_id="e-1")
    junk = SEALED[request_](market, event_id="e-1", sealed={"seller_id": "another"})
    assert junk.content_hash == lost.content_hash
    assert named(run(market, [lost], [junk])) == [("e-1", "e-1", "event")]


def test_invalid_request_that_takes_a_lost_withdrawals_id_is_reported(market):
    lost = SEALED["withdrawal"](market)
    junk = SEALED["withdrawal"](market, sealed={"amount": 1})
    assert named(run(market, [lost], [junk])) == [(lost.envelope.id, junk.envelope.id, "withdrawal_id")]


@pytest.mark.parametrize("is_detected", [True, False])
def test_password_change_reusing_a_lost_changes_id_is_reported_or_undone(market, is_detected):
    lost = SEALED["change"](market, event_id="e-1")
    stolen = market.platform.changes_password(market.a, old=PASSWORD, new="the thief's own", event_id="e-1")
    findings = run(market, [lost], [stolen], is_detected=is_detected)
    [answer, *_] = market.harness.seller_withdraws(market.platform.withdraws(market.a, 100, password=NEW))
    is_password_wrong = answer.data.get("reason") == "wrong_password"
    assert is_password_wrong == (not is_detected)
    assert len(findings) == (0 if is_detected else 1)


def test_failed_request_that_is_sent_again_is_not_reported(market):
    platform = market.platform
    lost = [
        platform.enrols(market.a, destination_id="d-2", password=WRONG_PASSWORD),
        platform.withdraws(market.b, 100, password=WRONG_PASSWORD, withdrawal_id="w-1"),
        order_paid(market.shop, {"order_id": "o-1"}, event_id="e-1"),
    ]
    newer = [
        platform.enrols(market.a, destination_id="d-2"),
        platform.withdraws(market.b, 100, withdrawal_id="w-1"),
        order_paid(market.shop, order_data(order_id="o-1"), event_id="e-1"),
    ]
    assert run(market, lost, newer) == []


def test_lost_password_change_is_replayed_despite_a_newer_order_with_its_id(market):
    """
    Each key scope has its own event ids, so whoever holds the key for orders cannot block a
    seller's password change.
    """
    assert (
        run(market, [SEALED["change"](market, event_id="e-1")], [order_paid(market.shop, event_id="e-1")])
        == []
    )
    [answer, *_] = market.harness.seller_withdraws(market.platform.withdraws(market.a, 100))
    assert answer.data["reason"] == "wrong_password"


def test_lost_event_is_reported_if_one_outside_the_stream_took_its_id(market):
    stream = Stream(market.harness)
    lost, newer = (order_paid(market.shop, event_id="e-1") for _ in range(2))
    stream.lose(lost)
    deliver(market.harness, newer)
    assert named(stream.replay()) == [("e-1", "e-1", "event")]


def test_schedule_cancellation_that_displaces_a_lost_schedule_is_reported(market):
    lost = schedules(market)[0]
    newer = market.platform.cancels_schedule(market.a)
    assert named(run(market, [lost], [newer])) == [(lost.envelope.id, newer.envelope.id, "seller_id")]


@pytest.mark.parametrize("is_detected", [True, False])
def test_repeated_dispute_that_overtakes_its_lost_order_is_booked_or_reported(market, is_detected):
    order = order_data(splits={market.a: 100})
    dispute = sent.dispute_opened(market.shop, order, dispute_id="d-1")
    findings = run(market, [order_paid(market.shop, order), dispute], [dispute], is_detected=is_detected)
    is_frozen = market.harness.value("SELECT count(*) FROM disputes WHERE shop_id = :shop", shop=market.shop)
    assert (is_frozen, len(findings)) == ((1, 0) if is_detected else (0, 1))


def test_locked_sellers_reencrypted_repeat_is_not_reported(market):
    for _ in range(5):
        deliver(market.harness, market.platform.withdraws(market.a, 1, password=WRONG_PASSWORD))
    lost, repeat = (SEALED["withdrawal"](market, event_id="e-1") for _ in range(2))
    assert run(market, [lost], [repeat]) == []


def test_displacement_is_reported_even_if_its_batch_copies_the_lost_request(market):
    stream = Stream(market.harness)
    lost = SEALED["change"](market, event_id="e-1")
    batch = sent.in_one_message(SEALED["change"](market, event_id="e-1", sealed={"seller_id": "x"}), lost)
    stream.lose(lost, batch[0])
    market.harness.send_seller_requests(*batch)
    assert named(stream.replay())[0] == ("e-1", "e-1", "event")


@pytest.mark.parametrize("key", [("order.paid", "order_id"), None])
def test_displacement_is_reported_despite_a_forged_copy_of_the_newer_event(market, key):
    lost, newer = RIVALS[key](market) if key else (order_paid(market.shop, event_id="e-1") for _ in range(2))
    assert [finding.kind for finding in run(market, [newer, lost], [newer], forged={0})] == ["displaced"]


@pytest.mark.parametrize("is_forged", [False, True])
@pytest.mark.parametrize("shares_event_id", [False, True])
def test_only_an_authentic_lost_withdrawal_blocks_the_transfer_with_its_id(
    market, is_forged, shares_event_id
):
    event = {"event_id": "e-1"} if shares_event_id else {}
    lost, newer = (
        market.platform.withdraws(seller, 100, withdrawal_id="w-1", **event)
        for seller in (market.a, market.b)
    )
    [finding] = run(market, [lost], [newer], forged={0} if is_forged else ())
    assert finding.is_transfer_taken == (not is_forged)
    assert ("no valid key" in to_decision(finding, {}).remedy) == is_forged


def test_replay_by_a_relay_of_an_earlier_version_is_reported_as_unverified(market):
    harness = market.harness
    with replaying(harness):
        harness.execute("""
            INSERT INTO forgotten (forgotten_id, forgotten_until, server, state, replayed_at)
            VALUES (gen_random_uuid(), now(), '{}', 'replayed', now())
        """)
    assert NOT_VERIFIED in find_decisions(harness.engine, list)[1]
    with replaying(harness):
        finish(harness, ReplayVerification())
    assert NOT_VERIFIED not in find_decisions(harness.engine, list)[1]


def test_replay_starts_before_a_pending_password_change(market):
    """
    The queue's watermark has already passed the password change. The change is decided in the right
    order only if the replay republishes it.
    """
    harness = market.harness
    harness.execute("DELETE FROM pending_events")
    harness.book_seller_requests(SEALED["change"](market))
    booked_at = harness.value("SELECT clock_timestamp()")
    with harness.engine.connect() as connection:
        connection.execute(text("DELETE FROM queue_progress"))
        connection.execute(
            text("INSERT INTO queue_progress SELECT unnest(CAST(:queues AS text[])), clock_timestamp()"),
            {"queues": list(AWAITED_QUEUES)},
        )
        bound = find_all_processed_until(connection)
    assert bound is None or bound < booked_at
    harness.run()


@pytest.mark.parametrize("status", [BankStatus.PENDING, BankStatus.SETTLED])
def test_lost_payout_does_not_settle_a_newer_transfer_with_its_id(make_harness, status):
    bank = ScriptedBank(submit=[TransferAnswer(BankStatus.REFUSED)], find=[TransferAnswer(status)])
    market = Market(harness := make_harness(bank))
    id_ = end_to_end_id_of(payout_id_of(market.shop, "w-1"))
    stream = Stream(harness)
    stream.lose(market.platform.withdraws(market.a, 90_000, withdrawal_id="w-1"))
    with replaying(harness):
        stream.receive(market.platform.withdraws(market.b, 90_000, withdrawal_id="w-1"))
        stream.replay()
        finish(harness, verify(harness, stream.events, since=stream.since))
    poll(harness)
    compare_payees(harness.engine, harness.transfer_tools)
    harness.execute("DELETE FROM forgotten")
    scan(harness)
    assert [decision.subject for decision in find_decisions(harness.engine, list)[1]].count(id_) == 1

    execute(harness, ResolveWithdrawal(shop=market.shop, withdrawal="w-1", made=False, evidence="x", why="x"))
    execute(harness, ResumePayouts(why="x"))
    ask_about_ended(harness)
    assert [event.type for event in harness.emitted if event.type.startswith("payout.")] == ["payout.failed"]
    assert balance(harness.engine, market.shop, market.b)["available"] == 90_000
    harness.execute("DELETE FROM replays")


def test_lost_refunds_debit_settles_no_newer_refund_until_the_replay_is_verified(market):
    harness = market.harness
    order = market.held()
    harness.send_bank_events(sent.bank_credited(sent.credit_data(order)))
    id_ = refund_key_of(market.shop, "refund", "r-1").hex
    with in_doubt(harness):
        deliver(harness, sent.refund_requested(market.shop, order, {market.a: 100}, refund_id="r-1"))
        debit = sent.debit_data(order_data(), amount=100, end_to_end_id=id_, kind="transfer")
        harness.send_bank_events(sent.bank_debited(debit))
        assert harness.value("SELECT state FROM refunds WHERE end_to_end_id = :id", id=id_) == "ready"


def test_every_replayed_queue_has_a_remedy_for_displaced_events():
    assert REMEDIES.keys() == set(AWAITED_QUEUES)


def finish(harness, verification):
    """End the open replay with this result, and return its number of findings."""
    with harness.engine.begin() as connection:
        count = record_verification(connection, find_newest_replay(connection).replay_id, verification)
        give_up_replay(connection)
    return count


def open_findings(harness):
    with harness.engine.connect() as connection:
        return find_open_findings(connection)


def is_stopped(harness):
    return harness.value("SELECT EXISTS (SELECT FROM open_data_losses)")


def test_displacement_after_an_undetected_loss_stops_payouts_until_reviewed(market):
    harness = market.harness
    stream = Stream(market.harness)
    lost, newer = RIVALS["order.paid", "order_id"](market)
    stream.lose(lost)
    stream.receive(newer)
    for _ in range(2):
        with replaying(harness):
            stream.replay()
            assert finish(harness, verify(harness, stream.events, since=stream.since)) == 1
        assert is_stopped(harness) is True
        assert len(open_findings(harness)) == 1

    harness.execute("UPDATE forgotten SET state = 'ended', ended_at = clock_timestamp(), ended_by = 'ada'")
    with replaying(harness):
        assert finish(harness, verify(harness, stream.events, since=stream.since)) == 0
    assert is_stopped(harness) is False
    assert open_findings(harness) == []


@pytest.mark.parametrize("is_honest", [False, True])
def test_lost_withdrawal_not_republished_is_reported_if_its_id_is_taken_after_the_replay(market, is_honest):
    harness = market.harness
    stream = Stream(market.harness)
    lost, newer = RIVALS["withdrawal.requested", "withdrawal_id"](market)
    with replaying(harness):
        harness.execute("""
            INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, server)
            SELECT gen_random_uuid(), since, since, '{}' FROM replays
        """)
        assert finish(harness, verify(harness, [lost], since=stream.since)) == 0
    assert open_findings(harness) == []
    deliver(harness, lost if is_honest else newer)
    expected = [] if is_honest else [(lost.envelope.id, newer.envelope.id, "withdrawal_id")]
    assert named(open_findings(harness)) == expected
