"""
The real handlers on a real database, behind queues whose consumers stall and fail as a seed decides.

Time passes in ticks of a second. In each tick every running consumer handles what it holds, and the relay
then advances the watermarks that were asked for, as far as is legal: to the oldest unfinished message.
"""

import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import groupby

from sqlalchemy import text

from accounting.journal.unit_of_work import Transactions
from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import CommandRow
from infra.rabbitmq.topology import QUEUE_OF_EVENT, WORK_QUEUES
from tests.workflow_support.harness import Harness
from tests.workflow_support.worker_roles import begin_as_worker
from workers.escrow.intake import receive_escrow_events
from workers.ordering import store
from workers.ordering.handlers import record_failure
from workers.payment.orders.handlers import receive_orders
from workers.payment.settlements.handlers import resume_settlements
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.payout.sellers.handlers import receive_seller_events
from workers.payout.withdrawals.handlers import receive_withdrawals
from workers.query.service.handlers import QueryTools, answer_questions
from workers.query.service.snapshots import Snapshots
from workers.relay.deferred_work import resume_commands

BEGINNING = datetime(2030, 1, 1, 12, tzinfo=UTC)
SECOND = timedelta(seconds=1)
CONSUMERS = 2
# A timer that is due within this time counts as unfinished work.
_SOON = timedelta(minutes=2)
_MOST_TICKS = 60


@dataclass
class Message:
    queue: str
    content: InboundEvent | CommandRow
    arrived_at: datetime
    consumer: int
    fails_until: datetime | None = None


class PromptQueues:
    """Handles each message and its follow-up work at once. Nothing ever waits for a watermark."""

    def __init__(self, engine, clock):
        self.harness = Harness(engine)
        self.clock = clock
        self.waiting = []
        self.delayed = []
        self.set_time(BEGINNING)

    def set_time(self, moment):
        self.now = moment
        self.clock.set(moment)

    def arrive(self, events):
        """Let events of different shops reach the broker."""
        self.set_time(self.now + SECOND)
        for event in events:
            self.enqueue(QUEUE_OF_EVENT[event.envelope.type], event)
        self.work()

    def enqueue(self, queue, content):
        self.waiting.append(Message(queue, content, self.now, 0))

    def work(self):
        self.drain()

    def drain(self):
        """Run until only long timers are left."""
        for _ in range(_MOST_TICKS):
            self.tick()
            timers = [at for at, _, _ in self.delayed if at <= self.now + _SOON]
            if not (self.waiting or timers):
                return
            self.set_time(self.now + SECOND if self.waiting else max(self.now + SECOND, *timers))
        raise AssertionError(f"the work does not end: {self.waiting or self.delayed}")

    def scan(self):
        """Run the overdue scan, which books the provider's lines that have waited for something else."""
        with self.harness.transactions.begin("scan") as work:
            resume_settlements(work, with_lines=True)
        self.publish()
        self.drain()

    def tick(self):
        """Let each running consumer handle its messages."""
        due = [entry for entry in self.delayed if entry[0] <= self.now]
        self.delayed = [entry for entry in self.delayed if entry[0] > self.now]
        for _, queue, content in sorted(due, key=lambda entry: entry[0]):
            self.enqueue(queue, content)
        for queue, consumer in self.running_consumers():
            own = [
                message for message in self.waiting if (message.queue, message.consumer) == (queue, consumer)
            ]
            self.waiting = [
                message for message in self.waiting if (message.queue, message.consumer) != (queue, consumer)
            ]
            if own:
                (self.handle_events if WORK_QUEUES[queue] else self.handle_commands)(queue, own)
                self.publish()

    def running_consumers(self):
        return [(queue, 0) for queue in WORK_QUEUES]

    def handle_events(self, queue, messages):
        transactions = self.harness.transactions
        opener = self.harness.keys.opener
        handle = {
            "payment.intake": partial(receive_orders, transactions),
            "payment.bank": partial(receive_bank_events, transactions),
            "escrow.dispute": partial(receive_escrow_events, transactions),
            "payout.withdrawal": partial(receive_withdrawals, transactions, opener=opener),
            "payout.seller": partial(
                receive_seller_events, transactions, opener=opener, vault=self.harness.vault
            ),
            "query.question": self.answer,
        }[queue]
        for deferral in handle([message.content for message in messages]) or ():
            self.delayed.append((self.now + 2 * deferral.pause, queue, deferral.event))

    def answer(self, events):
        engine = self.harness.engine
        snapshots = Snapshots(engine, engine, max_age_seconds=3_600)
        snapshots.look()
        answer_questions(QueryTools(engine, self.harness.transactions, snapshots, 10_000), events)

    def handle_commands(self, _queue, messages):
        rows = sorted((message.content for message in messages), key=lambda row: row.command)
        for _, of_command in groupby(rows, key=lambda row: row.command):
            self.harness.handle(*of_command)

    def publish(self):
        harness = self.harness
        for row in harness.commands:
            self.enqueue(row.queue, row)
        for row in harness.delayed:
            self.delayed.append((self.now + timedelta(milliseconds=row.delay_ms), row.queue, row))
        harness.commands = []
        harness.delayed = []


class SlowQueues(PromptQueues):
    """Two consumers for each queue, which may stall; a message may fail and be retried."""

    def __init__(self, engine, clock, seed):
        super().__init__(engine, clock)
        self.random = random.Random(seed)  # noqa: S311 - repeatable
        self.stalled_until = {}
        self.moments = []
        self.harness.transactions = Transactions(
            engine,
            after_commit=self.harness._collect,
            grace_seconds=2.0,
            clock=self.harness.clock,
            begin=lambda: begin_as_worker(engine),
        )

    def stall(self, moments):
        """Stall random queues and consumers, each until one of these moments."""
        self.moments = moments
        share = self.random.choice([0.1, 0.25, 0.5])
        for queue in WORK_QUEUES:
            if self.random.random() < (0.7 if queue == "escrow.dispute" else share):
                until = self.random.choice(moments)
                for consumer in self.random.sample(range(CONSUMERS), self.random.randint(1, CONSUMERS)):
                    self.stalled_until[queue, consumer] = until

    def enqueue(self, queue, content):
        later = [moment for moment in self.moments if moment > self.now]
        fails = later and isinstance(content, InboundEvent) and self.random.random() < 0.08
        until = self.random.choice(later) if fails else None
        self.waiting.append(
            Message(
                queue=queue,
                content=content,
                arrived_at=self.now,
                consumer=self.random.randrange(CONSUMERS),
                fails_until=until,
            )
        )

    def work(self):
        if self.random.random() < 0.4:
            self.tick()

    def run_for(self, ticks):
        for _ in range(ticks):
            self.set_time(self.now + SECOND)
            self.tick()

    def running_consumers(self):
        consumers = [(queue, consumer) for queue in WORK_QUEUES for consumer in range(CONSUMERS)]
        self.random.shuffle(consumers)
        return [
            candidate for candidate in consumers if self.stalled_until.get(candidate, self.now) <= self.now
        ]

    def handle_events(self, queue, messages):
        failing = [message for message in messages if message.fails_until]
        if failing and queue != "query.question":
            with self.harness.engine.begin() as connection:
                record_failure(connection, [message.content for message in failing])
        self.delayed += [(message.fails_until, queue, message.content) for message in failing]
        if others := [message for message in messages if not message.fails_until]:
            super().handle_events(queue, others)

    def tick(self):
        super().tick()
        with self.harness.engine.begin() as connection:
            awaited = store.find_awaited_queues(connection)
            if not awaited:
                return
            store.delete_processed_events(connection)
            queues = sorted(awaited.keys() - {None})
            connection.execute(
                text("""
                    INSERT INTO queue_progress
                    SELECT * FROM unnest(CAST(:queues AS text[]), CAST(:times AS timestamptz[]))
                    ON CONFLICT (queue) DO UPDATE SET processed_until = excluded.processed_until
                """),
                {"queues": queues, "times": list(map(self.oldest_arrival, queues))},
            )
        resume_commands(self.harness.transactions)
        self.publish()

    def oldest_arrival(self, queue):
        return min(
            (message.arrived_at for message in self.waiting if message.queue == queue), default=self.now
        )
