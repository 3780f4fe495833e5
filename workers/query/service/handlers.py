"""
Handle shops' requests: rate-limit them, answer from a snapshot, then store and publish the answers.

All writes go to the primary: inbound events, their answers and each shop's allowance. A request that fails
halfway is read again; the only duplicate effect is that it counts twice against the allowance.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final
from uuid import UUID

from msgspec.structs import replace
from sqlalchemy import Engine, text

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.observability.metrics import QUESTIONS
from infra.rabbitmq.topology import QUERY_QUESTION
from ledger.ids import key_id
from schemas.answers import QuestionRejected
from schemas.outgoing_data import OutgoingData
from schemas.questions import Question
from schemas.reasons import Reason
from workers.query.service import store
from workers.query.service.answers import Answered, Asked, answer, reject
from workers.query.service.decisions import TOO_MANY, allow, cost_of_repeating
from workers.query.service.snapshots import Snapshot, Snapshots
from workers.runtime.actors import batch_actor
from workers.runtime.intake import Rejection, deduplicate_events
from workers.runtime.rounds import in_rounds

# Answers held in memory and committed together: at most 3 MiB, not counting re-published events.
_AT_ONCE: Final = 64

RESULTS: Final = ("answered", "rejected", "too_many")

_Key = tuple[str, str]


@dataclass(frozen=True, slots=True)
class QueryTools:
    """The handlers' dependencies; `engine` connects to the primary."""

    engine: Engine
    transactions: Transactions
    snapshots: Snapshots
    questions_per_minute: int


@batch_actor(queue=QUERY_QUESTION, message=InboundEvent, name="question_asked")
def answer_questions(tools: QueryTools, events: Sequence[InboundEvent]) -> None:
    """Answer queries, each to its shop's queue; suspended shops may query too."""
    # Identical events in a batch count as one request and get one answer.
    each_once = {(event.key, event.content_hash): event for event in events}
    asked = [replace(event, sender_active=True) for event in each_once.values()]
    for round_ in in_rounds(asked, lambda event: (event.key,)):
        allowed = _apply_rate_limit(tools, round_)
        quick = [event for event in round_ if event.key not in allowed]
        slow = [event for event in round_ if event.key in allowed]
        if quick:
            _publish_answers(tools, quick, allowed)
        for start in range(0, len(slow), _AT_ONCE):
            _publish_answers(tools, slow[start : start + _AT_ONCE], allowed)


def _apply_rate_limit(tools: QueryTools, events: Sequence[InboundEvent]) -> set[_Key]:
    """Return the keys of the new requests that fit within their shop's rate limit."""
    with tools.engine.begin() as connection:
        # A lost count allows at most one extra answer.
        connection.execute(text("SET LOCAL synchronous_commit = off"))
        known = store.find_known(connection, [event.key for event in events])
        new = [event for event in events if event.key not in known and isinstance(event.data, Question)]
        if not new:
            return set()
        by_shop = Counter(event.sender_id for event in new)
        before = store.lock_allowances(connection, by_shop)
        now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
        decided = {
            shop: allow(before.get(shop), per_minute=tools.questions_per_minute, asked=asked, now=now)
            for shop, asked in by_shop.items()
        }
        store.write_allowances(connection, {shop: allowance for shop, (_, allowance) in decided.items()})
    free = {shop: allowed for shop, (allowed, _) in decided.items()}
    return set(_first_of_each(new, free))


def _first_of_each(events: Sequence[InboundEvent], free: dict[str, int]) -> Iterator[_Key]:
    for event in events:
        if free[event.sender_id]:
            free[event.sender_id] -= 1
            yield event.key


def _publish_answers(tools: QueryTools, events: Sequence[InboundEvent], allowed: set[_Key]) -> None:
    """Read the answers in one snapshot, then store and publish them in one unit of work."""
    with tools.snapshots.open() as snapshot:
        refuse = _refusing(snapshot)
        answers = _read(snapshot, events, allowed)
    with tools.transactions.begin("answer_questions") as work:
        fresh = deduplicate_events(work, events, answer_ids=partial(map, _answer_id), rejection=refuse)
        for event in fresh:
            _emit(work, event, answers[event.key])
    for result, times in Counter(_result(answers[event.key].data) for event in fresh).items():
        QUESTIONS.labels(result).inc(times)


def _refusing(snapshot: Snapshot) -> Rejection:
    """Return the function that builds the rejection of an event refused at intake."""
    head = {"as_of": snapshot.as_of, "position": snapshot.position(snapshot.as_of)}

    def refuse(event: InboundEvent, reason: Reason, detail: str) -> OutgoingData:
        question = event.data
        request_id = question.request_id if isinstance(question, Question) else event.subject_id
        return QuestionRejected.model_validate(
            {"request_id": request_id, "event_id": event.envelope.id, "reason": reason, "detail": detail}
            | head
        )

    return refuse


def _read(snapshot: Snapshot, events: Sequence[InboundEvent], allowed: set[_Key]) -> dict[_Key, Answered]:
    asked = {
        event.key: Asked(event.shop_id, event.envelope.id, event.data)
        for event in events
        if isinstance(event.data, Question)
    }
    keys = [key for key in asked if key in allowed]
    answers = dict(zip(keys, answer(snapshot, [asked[key] for key in keys]), strict=True))
    return {key: answers.get(key) or reject(snapshot, question, TOO_MANY) for key, question in asked.items()}


def _answer_id(event: InboundEvent) -> UUID:
    return key_id("question_answer", *event.key)


def _emit(work: UnitOfWork, event: InboundEvent, answered: Answered) -> None:
    if answered.again:
        work.repeat(answered.again)
        store.charge(work.connection, event.shop_id, cost_of_repeating(len(answered.again)))
    work.emit(_answer_id(event), event.shop_id, answered.data)


def _result(data: OutgoingData) -> str:
    if not isinstance(data, QuestionRejected):
        return "answered"
    return "too_many" if data.reason == Reason.TOO_MANY else "rejected"
