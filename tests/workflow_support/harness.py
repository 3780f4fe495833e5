"""
Handlers on a real database, with RabbitMQ left out: what they would publish is collected.

`run()` handles the commands that are not delayed until none is left; delayed ones wait in `delayed`.
Each handler runs under the database role of its worker. The database is finalized, as a new one is;
`unfinalized` gives the state during a rolling upgrade.
"""

import base64
import json
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from uuid import UUID
from weakref import WeakKeyDictionary

from pydantic import HttpUrl
from sqlalchemy import Engine, text

from accounting.journal.day_subtotals import clear_days
from accounting.journal.unit_of_work import Transactions
from infra.crypto.encryption import Vault
from infra.crypto.passwords import Passwords
from infra.crypto.webauthn import RelyingParty
from infra.keys.own import ensure_own_keys, find_own_public_keys
from infra.keys.senders import KeyStore
from infra.messaging.commands import InternalCommand
from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import CommandRow, EventsRow, OutboxRow, lease_commands, lease_events
from infra.messaging.queue_progress import NEVER
from infra.postgres.clock import DatabaseClock
from infra.postgres.deployment import ensure_day_length
from infra.postgres.engine import create_database_engine
from infra.settings import Settings
from ledger.references import comparable
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.cached_plans import begin_without_triggers, keep_plans
from tests.workflow_support.events import (
    PASSWORD,
    SellersPlatform,
    bank_credited,
    credit_data,
    fresh,
    order_data,
)
from tests.workflow_support.events import order_paid as order_paid_event
from tests.workflow_support.passkeys import ORIGIN
from tests.workflow_support.worker_roles import begin_as_worker
from workers.escrow.clawbacks import handlers as clawback_handlers
from workers.escrow.disputes.expiry import expire_orders
from workers.escrow.holds import handlers as escrow
from workers.escrow.intake import receive_escrow_events
from workers.escrow.notices.handlers import update_cases
from workers.messages import COMMANDS, CollectReturns, HoldFunds, ReleaseHold
from workers.ordering.handlers import AWAITED_QUEUES
from workers.payment.orders import handlers as payment_
from workers.payment.settlements.handlers import apply_settlements
from workers.payment.statement_entries import handlers as payment
from workers.payout.bank import Bank
from workers.payout.bank_reports import handlers as bank_reports
from workers.payout.identity.passwords import handlers as password_handlers
from workers.payout.refunds import credit_returns as credit_return_handlers
from workers.payout.refunds import handlers as refund_handlers
from workers.payout.refunds.return_rule import return_due_credits
from workers.payout.sellers import handlers as seller_handlers
from workers.payout.transfers import handlers as transfer_handlers
from workers.payout.transfers.life_cycle import TransferTools
from workers.payout.withdrawals import handlers as withdrawal_handlers
from workers.payout.withdrawals.scheduled.handlers import decide_scheduled_payouts
from workers.payout.worker import requests_by_purpose, withdrawal_requests
from workers.relay.deferred_work import resume_commands
from workers.relay.reconciler import sweep

DAY_SECONDS = 86_400
A_CENTURY_SECONDS = 100 * 365 * DAY_SECONDS
ENCRYPTION_KEY = base64.b64encode(bytes(range(32))).decode()

# Collected rows stay unpublished, so whether they are due again would depend on the machine's speed.
_collected_outbox_ids: WeakKeyDictionary[Engine, set[int]] = WeakKeyDictionary()


@dataclass(frozen=True, slots=True)
class EmittedEvent:
    """An event as it goes to a shop."""

    event_id: UUID
    shop: str
    type: str
    data: dict[str, Any]


class Harness:
    """The handlers of one process; their events collect in `emitted`, delayed commands in `delayed`."""

    def __init__(
        self, engine: Engine, *, bank: Bank | None = None, clock_max_offset_seconds: float = A_CENTURY_SECONDS
    ) -> None:
        self.engine = engine
        ensure_deployment(engine)
        self.vault = Vault(ENCRYPTION_KEY)
        self.keys = KeyStore(engine, self.vault, cache_seconds=1.0)
        self.bank = bank or ScriptedBank()
        self.emitted: list[EmittedEvent] = []
        self.commands: list[CommandRow] = []
        self.delayed: list[CommandRow] = []
        self._lock = threading.Lock()
        self._collected = _collected_outbox_ids.setdefault(engine, set())
        # The database's clock is often in the test's hand, days away from this machine's.
        self.clock = DatabaseClock(engine, max_offset_seconds=clock_max_offset_seconds)
        # There are no queues, so nothing is ever behind unless a test says so.
        self.processed_until = datetime.max.replace(tzinfo=UTC)
        self._behind: set[str] = set()
        self.transactions = Transactions(
            engine,
            after_commit=self._collect,
            grace_seconds=2.0,
            clock=self.clock,
            begin=lambda: begin_as_worker(engine),
            watermarks=lambda _, queues: self.processed_until if self._behind.isdisjoint(queues) else NEVER,
        )
        # The cheapest argon2id there is: the tests are about counting, not about cost.
        self.password_tools = password_handlers.PasswordTools(
            passwords=Passwords(memory_kib=8, iterations=1, parallelism=1, concurrency=8),
            opener=self.keys.opener,
            pool=ThreadPoolExecutor(4),
            requests=requests_by_purpose(self.vault, cooling_off_seconds=DAY_SECONDS),
            vault=self.vault,
            page=RelyingParty(HttpUrl(ORIGIN)),
        )
        self.transfer_tools = TransferTools(self.bank, self.vault, ThreadPoolExecutor(4))
        self._handlers = self._command_handlers()

    def _command_handlers(self) -> dict[str, Callable[[Any], None]]:
        return {
            "hold_funds": lambda c: escrow.hold_funds(self.transactions, c, day_seconds=DAY_SECONDS),
            "release_hold": lambda c: escrow.release_hold(self.transactions, c),
            "settle_claims": lambda c: clawback_handlers.settle_clawbacks(self.transactions, c),
            "update_cases": lambda c: update_cases(self.transactions, c),
            "expire_orders": lambda c: expire_orders(self.transactions, c),
            "return_due_credits": lambda c: return_due_credits(self.transactions, c),
            "match_credits": lambda c: payment.match_credits(self.transactions, c),
            "apply_settlements": lambda c: apply_settlements(self.transactions, c),
            "check_password": lambda c: password_handlers.check_passwords(
                self.transactions, c, tools=self.password_tools
            ),
            "resume_withdrawal": lambda c: withdrawal_handlers.resume_withdrawals(self.transactions, c),
            "decide_runs": lambda c: decide_scheduled_payouts(
                self.transactions, c, requests=withdrawal_requests(self.password_tools)
            ),
            "submit_transfer": lambda c: transfer_handlers.submit_transfers(
                self.transactions, c, tools=self.transfer_tools
            ),
            "check_transfer": lambda c: transfer_handlers.check_transfers(
                self.transactions, c, tools=self.transfer_tools
            ),
            "submit_refund": lambda c: refund_handlers.submit_refunds(
                self.transactions, c, tools=self.transfer_tools
            ),
            "check_refund": lambda c: refund_handlers.check_refunds(
                self.transactions, c, tools=self.transfer_tools
            ),
            "send_credit_back": lambda c: credit_return_handlers.submit_credit_returns(
                self.transactions, c, tools=self.transfer_tools
            ),
            "check_credit_return": lambda c: credit_return_handlers.check_credit_returns(
                self.transactions, c, tools=self.transfer_tools
            ),
            "book_lines": lambda c: bank_reports.reconcile_entries(
                self.transactions, c, tools=self.transfer_tools
            ),
            "collect_returns": lambda c: bank_reports.collect_returns(
                self.transactions, c, tools=self.transfer_tools
            ),
        }

    def close(self) -> None:
        self.password_tools.pool.shutdown()
        self.transfer_tools.pool.shutdown()

    # Shops and sellers.

    def a_shop(
        self,
        *,
        protection_days: int = 3,
        funding: str = "confirmed",
        fee_bps: int = 0,
        state: str = "active",
        prefix: str | None = None,
        account: str | None = None,
    ) -> str:
        """Register a shop; without prefix and account it looks like one from an older release."""
        shop = fresh("shop")
        self.execute(
            "INSERT INTO shops (shop_id, state, protection_days, funding, fee_bps)"
            " VALUES (:shop, :state, :days, :funding, :fee)",
            shop=shop,
            state=state,
            days=protection_days,
            funding=funding,
            fee=fee_bps,
        )
        if prefix is not None:
            self.execute(
                "INSERT INTO reference_prefixes (prefix, shop_id) VALUES (:prefix, :shop)",
                prefix=comparable(prefix),
                shop=shop,
            )
        if account is not None:
            self.execute(
                "INSERT INTO collection_accounts (bank_id, account_key, account, is_iban, shop_id)"
                " VALUES ('sim', :key, :account, false, :shop)",
                key=comparable(account),
                account=account,
                shop=shop,
            )
        if prefix is not None or account is not None:
            self.execute(
                "UPDATE shops SET identified_since = clock_timestamp(), grace_until = clock_timestamp()"
                " WHERE shop_id = :shop",
                shop=shop,
            )
        return shop

    def platform(self, shop: str) -> SellersPlatform:
        with self.engine.begin() as connection:
            ensure_own_keys(connection, self.vault)
            keys = find_own_public_keys(connection)["keys"]
        return SellersPlatform(shop, next(key for key in keys if key["use"] == "enc"))

    def a_seller(self, platform: SellersPlatform, *, available: int = 0, password: str = PASSWORD) -> str:
        """Enrol a seller with `available` CNY minor units already released."""
        seller = fresh("s")
        self.send_seller_requests(platform.enrols(seller, password=password))
        if available:
            self.released_order(platform.shop, splits={seller: available})
        self.emitted.clear()
        return seller

    # Sending events and running commands.

    def send_orders(self, *events: InboundEvent) -> list[EmittedEvent]:
        """Handle a batch of `order.paid` events and the resulting commands; return the emitted events."""
        return self._run_and_collect(lambda: payment_.receive_orders(self.transactions, events))

    def send_bank_events(self, *events: InboundEvent) -> list[EmittedEvent]:
        return self._run_and_collect(lambda: payment.receive_bank_events(self.transactions, events))

    def send_buyer_requests(self, *events: InboundEvent) -> list[EmittedEvent]:
        """Handle disputes, resolutions and refund requests in one batch, and what follows."""
        return self._run_and_collect(lambda: self.receive_escrow_events(*events))

    def receive_escrow_events(self, *events: InboundEvent) -> None:
        """Run only the intake handler; the commands that it emits wait in `commands`."""
        receive_escrow_events(self.transactions, events)

    def send_seller_requests(self, *events: InboundEvent) -> list[EmittedEvent]:
        return self._run_and_collect(lambda: self.book_seller_requests(*events))

    def book_seller_requests(self, *events: InboundEvent) -> None:
        """Run only the intake handler: the request is stored, and waits for its password check."""
        seller_handlers.receive_seller_events(
            self.transactions, events, opener=self.keys.opener, vault=self.vault
        )

    def seller_withdraws(self, *events: InboundEvent) -> list[EmittedEvent]:
        return self._run_and_collect(lambda: self.book_withdrawals(*events))

    def book_withdrawals(self, *events: InboundEvent) -> None:
        """Run only the intake handler: the withdrawal is stored, and waits for its password check."""
        withdrawal_handlers.receive_withdrawals(self.transactions, events, opener=self.keys.opener)

    def released_order(self, shop: str, **order: Any) -> dict[str, Any]:
        """Bring a new order all the way to its release."""
        data = order_data(**order)
        self.send_orders(order_paid_event(shop, data))
        self.send_bank_events(bank_credited(credit_data(data)))
        self.pass_protection(shop, data["order_id"])
        self.fire_timers()
        return data

    def pass_protection(self, shop: str, order_id: str, *, but_for: str = "0 seconds") -> None:
        """Backdate a hold so that `but_for` remains of its protection period."""
        # The posting is the witness of when a hold began; its table refuses changes.
        with begin_without_triggers(self.engine) as connection:
            connection.execute(
                text("""
                    WITH shift AS (
                        SELECT hold_id, release_at - clock_timestamp() - CAST(:but_for AS interval) AS by
                        FROM holds WHERE shop_id = :shop AND order_id = :order AND state <> 'released'
                    ),
                    posted AS (
                        UPDATE postings SET booked_at = booked_at - by FROM shift
                        WHERE cause_id = shift.hold_id AND kind = 'held'
                    )
                    UPDATE holds SET held_at = held_at - by, release_at = release_at - by
                    FROM shift WHERE holds.hold_id = shift.hold_id
                """),
                {"shop": shop, "order": order_id, "but_for": but_for},
            )
            clear_days(connection)

    def end_cooling_off(self, *withdrawal_ids: str) -> None:
        """Move the end of withdrawals' cooling-off into the past, also in the events that announced it."""
        self.execute(
            """
            WITH ended AS (
                UPDATE withdrawals SET pending_until = clock_timestamp() - interval '1 minute'
                WHERE withdrawal_id = ANY(:ids) AND pending_until IS NOT NULL AND state <> 'accepted'
                RETURNING *
            )
            UPDATE events AS e SET data = CAST(regexp_replace(CAST(data AS text), '"until":"[^"]*"',
                '"until":' || CAST(to_json(pending_until) AS text)) AS json)
            FROM ended
            WHERE (e.type, e.shop_id) = ('withdrawal.pending', ended.shop_id)
              AND e.data ->> 'withdrawal_id' = ended.withdrawal_id
            """,
            ids=list(withdrawal_ids),
        )

    def run(self) -> None:
        """Handle undelayed commands, and what follows from them, until none is left."""
        while self.commands:
            with self._lock:
                batch, self.commands = self.commands, []
            # In the order of their coming, so that a run can be repeated.
            for name in dict.fromkeys(row.command for row in batch):
                self.handle(*[row for row in batch if row.command == name])

    @contextmanager
    def backlog(self, queue: str) -> Iterator[None]:
        """Treat a queue as behind during the block; then handle the commands that waited for it."""
        self._behind.add(queue)
        try:
            yield
        finally:
            self._behind.remove(queue)
        self.execute(
            "INSERT INTO queue_progress SELECT unnest(CAST(:queues AS text[])), clock_timestamp()"
            " ON CONFLICT (queue) DO UPDATE SET processed_until = excluded.processed_until",
            queues=list(AWAITED_QUEUES),
        )
        resume_commands(self.transactions)
        self.run()

    def relay(self) -> None:
        """Publish the outbox rows that no harness has collected, such as a command's; handle what follows."""
        with self.engine.begin() as connection:
            rows = lease_commands(connection, limit=1000, lease_seconds=60, max_bytes=1 << 30)
            rows += lease_events(
                connection, limit=1000, limit_per_shop=1000, lease_seconds=60, max_bytes=1 << 30
            )
        self._collect([row for row in rows if row.outbox_id not in self._collected])
        self.run()

    def fire_timers(self, name: str | None = None) -> list[EmittedEvent]:
        """Deliver the delayed commands (optionally of one name), due or not, and handle what follows."""
        with self._lock:
            ringing = [row for row in self.delayed if name in {None, row.command}]
            self.delayed = [row for row in self.delayed if row not in ringing]
            self.commands += ringing
        return self._run_and_collect(lambda: None)

    def release(self, *hold_ids: UUID) -> None:
        """Fire the release timer for these holds, whether or not one was scheduled."""
        escrow.release_hold(self.transactions, [ReleaseHold(hold_ids=hold_ids)])

    def collect_returns(self) -> None:
        """Ask the bank which settled transfers came back."""
        self._handlers["collect_returns"]([CollectReturns()])

    def hold(self, *payment_ids: UUID) -> None:
        escrow.hold_funds(self.transactions, [HoldFunds(payment_ids=payment_ids)], day_seconds=DAY_SECONDS)

    def handle(self, *rows: CommandRow) -> None:
        """Hand commands of one name to their handler, as one batch."""
        self._handlers[rows[0].command]([command_of(row) for row in rows])

    def _run_and_collect(self, first: Callable[[], None]) -> list[EmittedEvent]:
        before = len(self.emitted)
        first()
        self.run()
        return self.emitted[before:]

    def _collect(self, rows: Sequence[OutboxRow]) -> None:
        with self._lock:
            for row in rows:
                self._collected.add(row.outbox_id)
                if isinstance(row, CommandRow):
                    (self.delayed if row.delay_ms else self.commands).append(row)
                else:
                    self.emitted += _emitted_events(row)

    # Database access.

    def execute(self, statement: str, **values: object) -> list[Any]:
        with self.engine.begin() as connection:
            result = connection.execute(text(statement), values)
            return list(result) if result.returns_rows else []

    def value(self, statement: str, **values: object) -> Any:
        return self.execute(statement, **values)[0][0]


def ensure_deployment(engine: Engine) -> None:
    """Add the `deployment` row that `holdfast migrate` gives a new database, unless there is one."""
    with engine.begin() as connection:
        ensure_day_length(connection, DAY_SECONDS)


@contextmanager
def unfinalized(engine: Engine, oldest_code: str | None) -> Iterator[None]:
    """Allow workers of this schema revision during the block, as before `migrate --finalize`."""
    allow = text("UPDATE deployment SET oldest_code = :revision")
    with engine.begin() as connection:
        before = connection.execute(text("SELECT oldest_code FROM deployment")).scalar_one()
        connection.execute(allow, {"revision": oldest_code})
    try:
        yield
    finally:
        with engine.begin() as connection:
            connection.execute(allow, {"revision": before})


def ask_about_ended(harness: Harness) -> None:
    """Make the status queries of this harness's resolved transfers due. Other tests share the database."""
    bank: Any = harness.bank
    harness.execute(
        "UPDATE ended_instructions SET asked_at = asked_at - interval '1 day'"
        " WHERE end_to_end_id = ANY(:ids)",
        ids=[instruction.end_to_end_id for instruction in bank.submitted],
    )
    sweep(harness.transactions, grace_seconds=1e9, queue_depth=lambda _: 0)
    harness.run()


def command_of(row: CommandRow) -> InternalCommand:
    return COMMANDS[row.command].model_validate_json(row.arguments)


def _emitted_events(row: EventsRow) -> list[EmittedEvent]:
    return [
        EmittedEvent(event.event_id, row.shop_id, row.type, json.loads(event.data)) for event in row.events
    ]


@contextmanager
def database_engine(database_url: str, *, keeps_plans: bool = True, **more: object) -> Iterator[Engine]:
    """Build the engine that workers use, on this database; `more` are further settings."""
    settings = Settings.model_validate(
        {
            "broker_url": "amqp://nobody@127.0.0.1/",
            "database_url": database_url,
            "encryption_key": ENCRYPTION_KEY,
            "database_pool_size": 20,
            **more,
        }
    )
    engine = create_database_engine(settings, application_name="tests")
    if keeps_plans:
        keep_plans(engine)
    try:
        yield engine
    finally:
        engine.dispose()
