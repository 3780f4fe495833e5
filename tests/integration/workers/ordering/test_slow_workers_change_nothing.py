"""
Random histories end the same whether each event is processed at once, or consumers stall and fail.

`make model` runs more of them. HOLDFAST_ORDERING_HISTORIES sets their number, HOLDFAST_MODEL_SEED the seed.
"""

import os
from collections import Counter, defaultdict
from datetime import timedelta
from itertools import zip_longest

import pytest

from accounting.audit.invariants import orders, protection, refunds, settlements, verification, withdrawals
from holdfast.office.history.order_history import trace_order
from ledger.accounts import SELLER_KINDS
from schemas.inbound import INBOUND
from tests.integration.model.model_comparison import forget_everything
from tests.integration.workers.ordering.histories import History
from tests.integration.workers.ordering.simulated_queues import BEGINNING, SECOND, PromptQueues, SlowQueues
from tests.workflow_support.books import find_violations
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.links import enable_page

HISTORIES = int(os.environ.get("HOLDFAST_ORDERING_HISTORIES", "45"))
SEED = int(os.environ.get("HOLDFAST_MODEL_SEED", "1"))
# So many histories share a database, its queues and their stalls.
TOGETHER = min(200, -(-HISTORIES // 3))
GROUPS = -(-HISTORIES // TOGETHER)
IS_MANUAL = "HOLDFAST_ORDERING_HISTORIES" in os.environ
# CI runs every group promptly, to see every type of event, and one of them slowly as well.
STALLED_GROUPS = [GROUPS] if IS_MANUAL else [1, pytest.param(GROUPS, marks=pytest.mark.release)]
BURSTS = 3
# Longer than a protection period and a cooling-off, so that no event is near a deadline.
LEAP = timedelta(days=4)
LEAPS = 5

_NOISE = {
    "sealed",
    "passkey_signature",
    "booked_at",
    "paid_at",
    "currency",
    "buyer_id",
    "statement_line",
    "digest",
    "format",
}
_OF_SELLERS = tuple(sorted(map(str, SELLER_KINDS)))
_AUDITED = [
    check
    for part in (orders, refunds, settlements, protection, withdrawals, verification)
    for check in part.CHECKS
]
_STATE = {
    "balance": f"""
        SELECT shop_id, (owner, account), sum(credit_minor - debit_minor)
        FROM entries, LATERAL (SELECT CASE WHEN account IN {_OF_SELLERS} THEN seller_id END) AS one(owner)
        GROUP BY shop_id, owner, account HAVING sum(credit_minor - debit_minor) <> 0
    """,
    "hold": "SELECT shop_id, (order_id, seller_id), (state, refunded_minor, fee_minor) FROM holds",
    # Both of these states mean unsent.
    "refund": "SELECT shop_id, refund_id, replace(state, 'waiting', 'ready') FROM refunds",
    "withdrawal": "SELECT shop_id, withdrawal_id, (state, reason) FROM withdrawals",
}


@pytest.fixture(scope="module")
def engine(database_url, clock):
    assert clock
    with database_engine(database_url) as engine:
        with engine.begin() as connection:
            connection.exec_driver_sql(
                "ALTER TABLE pending_events ALTER first_seen_at SET DEFAULT clock_timestamp()"
            )
        yield engine


@pytest.fixture(scope="module")
def public_jwk(engine, clock):
    clock.set(BEGINNING)
    harness = Harness(engine)
    yield harness.platform("any")._public_jwk
    harness.close()


def begin(queues, histories):
    forget_everything(queues.harness.engine)
    for history in histories:
        queues.harness.execute(
            """
            WITH provider AS (
                INSERT INTO providers (provider, shop_id, format) VALUES (:shop, :shop, 'generic')),
            limits AS (INSERT INTO shop_cost_limits VALUES (:shop, 'CNY', 0, 100))
            INSERT INTO shops
                (shop_id, protection_days, funding, fee_bps, refund_days, period_starts, delivery_days,
                 verification_since, scheduled_payouts, require_passkey, postpone_days, release_undelivered)
            VALUES (:shop, 3, :funding, :fee, :refund_days, :starts, 1, :verification_since, true,
                    :require_passkey, 30, :release_undelivered)
            """,
            **history.terms,
        )
        enable_page(queues.harness, history.shop)


def send_burst(queues, histories, number):
    for events in zip_longest(*(history.bursts[number] for history in histories)):
        queues.arrive([event for event in events if event])


def start_of(burst, leap=0):
    # An hour more than the days, for the ticks in between.
    return BEGINNING + (burst * LEAPS + leap) * (LEAP + timedelta(hours=1))


def run_promptly(queues, histories):
    """Let the histories grow, each burst from the state that the earlier ones have left."""
    begin(queues, histories)
    for burst in range(BURSTS):
        holds = defaultdict(dict)
        available = defaultdict(dict)
        for row in queues.harness.execute("SELECT *, amount_minor - refunded_minor AS remaining FROM holds"):
            holds[row.order_id][row.seller_id] = row
        for row in queues.harness.execute("SELECT * FROM entries WHERE account = 'available'"):
            own = available[row.shop_id]
            own[row.seller_id] = own.get(row.seller_id, 0) + row.credit_minor - row.debit_minor
        for history in histories:
            history.next_burst(holds, available[history.shop], start_of(burst))
        send_burst(queues, histories, burst)
        queues.set_time(start_of(burst, 1))
        queues.drain()
        queues.scan()
        queues.set_time(start_of(burst + 1))


def run_slowly(queues, histories):
    """Stall for seconds, past the end of the protection periods, or past the end of refund periods too."""
    begin(queues, histories)
    for burst in range(BURSTS):
        queues.stall([queues.now + 6 * SECOND, *(start_of(burst, leap) + 4 * SECOND for leap in (1, 2))])
        send_burst(queues, histories, burst)
        queues.run_for(3)
        queues.set_time(start_of(burst, 1))
        queues.run_for(7)
        queues.set_time(start_of(burst, 2))
        queues.run_for(4)
        queues.drain()
        queues.scan()
        for leap in (3, 4, 5):
            queues.set_time(start_of(burst, leap))
            queues.drain()
            queues.scan()


def outcomes(queues, labels):
    """Return every event's answers and the final state, without any time."""
    harness = queues.harness
    found = defaultdict(set)
    for event in harness.emitted:
        # A notice's freeze answers no request, and whether it was needed depends on the time.
        if event.type == "dispute.accepted" and "~" in event.data["dispute_id"]:
            continue
        # So does a period that a funding starts, if that was booked after the delivery.
        if event.type == "hold.scheduled" and event.data["event_id"] == str(event.event_id):
            continue
        # Whether a withdrawal was pending on its way depends on the time.
        if (event_id := event.data.get("event_id")) and event.type != "withdrawal.pending":
            found[event.shop, labels[event_id], event_id].add((event.type, event.data.get("reason")))
    for name, query in _STATE.items():
        found |= {(shop, name, str(key)): value for shop, key, value in harness.execute(query)}
    assert find_violations(harness.engine) == {}
    # The audit must accept what the workers decided, however late.
    for check in _AUDITED:
        broken = harness.execute(f"SELECT example FROM ({check.statement}) AS one WHERE broken IS NOT FALSE")
        assert not broken, f"{check.name}: {broken[:3]}"
    harness.close()
    return dict(found)


def find_untraced(harness):
    """Return the types of events about an order that its `trace` omits."""
    by_order = defaultdict(dict)
    for event in harness.execute("""
        SELECT shop_id, data ->> 'order_id' AS order_id, event_id, type FROM events
        WHERE data ->> 'order_id' IS NOT NULL AND type NOT LIKE '%.rejected' AND type NOT LIKE '%reported'
    """):
        by_order[event.shop_id, event.order_id][event.event_id] = event.type
    assert by_order
    untraced = set()
    with harness.engine.connect() as connection:
        for order, types in by_order.items():
            traced = {event["event_id"] for event in trace_order(connection, *order, outbox=False).events}
            untraced |= {type_ for event_id, type_ in types.items() if event_id not in traced}
    return untraced


def compare(engine, clock, public_jwk, group, *, stalls):
    """Return the histories of one group, the prompt run's outcomes, and where a slow run differs, if any."""
    histories = [History(f"{SEED}-{group}-{number}", public_jwk) for number in range(TOGETHER)]
    prompt = PromptQueues(engine, clock)
    run_promptly(prompt, histories)
    labels = {id_: label for history in histories for id_, label in history.labels.items()}
    if group == 0:
        assert find_untraced(prompt.harness) == set()
    expected = outcomes(prompt, labels)
    if not stalls:
        return histories, expected, {}
    slow = SlowQueues(engine, clock, f"{SEED}-{group}")
    run_slowly(slow, histories)
    found = outcomes(slow, labels)
    keys = sorted(expected.keys() | found.keys())
    differences = {
        key: (expected.get(key), found.get(key)) for key in keys if expected.get(key) != found.get(key)
    }
    return histories, expected, differences


def describe(history, differences):
    lines = [f"{history.terms}"]
    for number, burst in enumerate(history.bursts):
        for event in burst:
            data = {name: value for name, value in event.envelope.data.items() if name not in _NOISE}
            lines.append(f"  {number} {event.envelope.id} {history.labels[event.envelope.id]} {data}")
    lines += [
        f"  {key[1:]}: prompt {pair[0]}, slow {pair[1]}"
        for key, pair in differences.items()
        if key[0] == history.shop
    ]
    return "\n".join(lines)


@pytest.mark.timeout(0 if IS_MANUAL else 600)
@pytest.mark.parametrize("stalled", STALLED_GROUPS)
def test_stalled_and_failing_consumers_change_no_outcome_and_no_balance(engine, clock, public_jwk, stalled):
    sent = Counter()
    answers = Counter()
    changed = Counter()
    stories = []
    for group in range(GROUPS):
        histories, expected, differences = compare(engine, clock, public_jwk, group, stalls=group < stalled)
        sent.update(
            event.envelope.type for history in histories for burst in history.bursts for event in burst
        )
        answers.update(
            (key[1], *answer)
            for key, outcome in expected.items()
            if isinstance(outcome, set)
            for answer in outcome
        )
        changed.update(
            f"{key[1]}: {pair[0]} became {pair[1]}"
            for key, pair in differences.items()
            if key[1] not in _STATE
        )
        shops = {shop for shop, _, _ in differences}
        new = [describe(history, differences) for history in histories if history.shop in shops]
        stories += new
        print(*new, f"{(group + 1) * TOGETHER} histories, {len(stories)} differ", sep="\n", flush=True)  # noqa: T201 - with -s
        # The operator's own accounts belong to no history.
        if differences and shops.isdisjoint(history.shop for history in histories):
            stories.append(str(differences))
    print(f"{sent.total()} events: {dict(sent)}\n{answers}")  # noqa: T201 - shown with -s
    if stories:
        summary = [
            f"{len(stories)} histories differ",
            *(f"{n} x {what}" for what, n in changed.most_common()),
        ]
        pytest.fail("\n".join([*summary, *sorted(stories, key=len)[:8]]), pytrace=False)
    assert sent.keys() == INBOUND.keys(), "histories.py must generate every inbound type"
    assert answers.keys() >= {
        ("refund of a frozen hold", "refund.accepted", None),
        ("refund after the release", "refund.accepted", None),
        ("refund after the release", "refund.rejected", "not_refundable"),
        ("withdrawal.requested", "withdrawal.accepted", None),
        ("withdrawal.requested", "withdrawal.rejected", "insufficient_funds"),
        ("withdrawal.requested", "withdrawal.rejected", "not_verified"),
        ("notice.reported", "notice.accepted", None),
        ("order.postponed", "postponement.accepted", None),
        ("seller.passkey_set", "seller.accepted", None),
        ("use of the old passkey", "seller.rejected", "passkey_required"),
    }
