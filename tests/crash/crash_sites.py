"""The installation for crash tests: broker, database, a shop, a bank and the process to be killed."""

import base64
import json
import os
import signal
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pika
from sqlalchemy import Engine, text

from accounting.audit.run import run_audit
from infra.crypto.encryption import Vault
from infra.crypto.signatures import Scheme, parse_ed25519_public
from infra.failpoints import CRASH_AT_VARIABLE, CRASH_EXIT_CODE
from infra.keys.own import ensure_own_keys, find_own_public_keys
from infra.keys.senders import add_sender_key
from infra.postgres.deployment import ensure_day_length
from infra.postgres.migrate import migrate
from infra.postgres.roles import grant_roles
from infra.rabbitmq import declaring, topology
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.messages import dead_letter_queue
from infra.rabbitmq.probes import PROBE_TYPE
from ledger.accounts import SELLER_KINDS
from tests.crash.bank_at_edge import ExternalBank
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.child_processes import TIMEOUT_SECONDS, Child, start_process, wait_until
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine
from tests.workflow_support.operator_shell import OperatorLogins
from tests.workflow_support.outsider import Amqp, Ed25519Key, Message, Shop, fresh, now, order_data, signed
from tests.workflow_support.passkeys import ORIGIN
from tests.workflow_support.schemas import schema_variable
from tests.workflow_support.stepped_clock import SteppedClock, stepped_clock
from tests.workflow_support.system import Terminal
from workers.shops.store import ensure_bank
from workers.shops.terms_store import Terms, insert_shop

DAY_SECONDS = 1
# For what must happen while money is held: no machine is so slow that a period of such days ends by itself.
LONG_DAY_SECONDS = 3_600
FEE_BPS = 250
FUNDED_SELLERS = 64
FUNDED_GROSS = 100_000
NET = 9_750  # of 10,000, after the shop's fee
FUNDED_NET = FUNDED_GROSS * NET // 10_000

EVERYTHING = ("everything",)

# Starts the process that is going to die: all workers, or the module that it is given.
Begin = Callable[..., None]

# What a dead process leaves behind is taken over within a second or two.
SHORT_TIMES = {
    "HOLDFAST_OUTBOX_GRACE_SECONDS": "0.5",
    "HOLDFAST_SWEEP_SECONDS": "1",
    "HOLDFAST_SWEEP_GRACE_SECONDS": "1",
    "HOLDFAST_BANK_POLL_SECONDS": "0.5",
    "HOLDFAST_BANK_TIMEOUT_SECONDS": "3",
    "HOLDFAST_LOG_FORMAT": "json",
    # Some sites step the database's clock by days.
    "HOLDFAST_CLOCK_MAX_OFFSET_SECONDS": "3000000000",
    # The tests are about counting passwords, not about the cost of one.
    "HOLDFAST_ARGON2_MEMORY_KIB": "8",
    "HOLDFAST_ARGON2_ITERATIONS": "1",
    "HOLDFAST_DATABASE_POOL_SIZE": "8",
}


class Site:
    """One broker and one database with one shop; used by one test after the other."""

    def __init__(
        self,
        *,
        broker_url: str,
        database_url: str,
        engine: Engine,
        bank: ExternalBank,
        folder: Path,
        day_seconds: int,
        clock: SteppedClock | None,
    ) -> None:
        self.broker_url = broker_url
        self.database_url = database_url
        self.day_seconds = day_seconds
        self._clock = clock
        self.engine = engine
        self.bank = bank
        self.folder = folder
        self.environment = SHORT_TIMES | {
            "HOLDFAST_BROKER_URL": broker_url,
            "HOLDFAST_DATABASE_URL": database_url,
            **schema_variable(),
            "HOLDFAST_BANK_URL": bank.url,
            "HOLDFAST_SELLERS_URL": ORIGIN,
            "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
            "HOLDFAST_READY_FILE": str(folder / "ready"),
            "HOLDFAST_PROTECTION_DAY_SECONDS": str(day_seconds),
        }
        # What the audit rightly reports about shortcuts that scenarios have taken.
        self.excused: set[str] = set()
        self._child: Child | None = None
        self._starting_again = ThreadPoolExecutor(1, "start-again")
        self.shop = self._set_up()
        self._operators = OperatorLogins(database_url)
        self._bank_line = Amqp(broker_url)
        self._funded_sellers = (f"rich-{number}" for number in range(FUNDED_SELLERS))

    def _set_up(self) -> Shop:
        declaring.apply(self.broker_url, self.day_seconds)
        vault = Vault(ENCRYPTION_KEY)
        shop_id = fresh("shop")
        key = Ed25519Key()
        declaring.declare_shop_queue(self.broker_url, shop_id)
        with self.engine.begin() as connection:
            ensure_day_length(connection, self.day_seconds)
            ensure_own_keys(connection, vault)
            insert_shop(connection, shop_id, Terms(3, "confirmed", FEE_BPS, scheduled_payouts=True))
            ensure_bank(connection, "sim")
            for kind, sender, public, scopes in (
                ("shop", shop_id, key.public, ["orders", "sellers", "compliance"]),
                ("shop", shop_id, Ed25519Key().public, ["agent"]),
                ("bank", "sim", self.bank.key.public, []),
            ):
                add_sender_key(
                    connection,
                    vault,
                    kind=kind,  # type: ignore[arg-type]  # a literal
                    sender_id=sender,
                    scheme=Scheme.ED25519,
                    material=parse_ed25519_public(public),
                    scopes=scopes,
                )
            public_keys = find_own_public_keys(connection)["keys"]
        return Shop(self.broker_url, shop_id, key, public_keys, now=self._database_time)

    def _database_time(self) -> float:
        statement = text("SELECT extract(epoch FROM clock_timestamp())")
        with self.engine.connect() as connection:
            return float(connection.execute(statement).scalar_one())

    def close(self) -> None:
        self.kill()
        self._starting_again.shutdown()
        self.shop.close()
        self._bank_line.close()
        self._operators.close()

    # The process.

    def start(
        self,
        *,
        crash_at: str | None = None,
        sabotage: str | None = None,
        die_at: Collection[str] = (),
        run: Sequence[str] = EVERYTHING,
        **settings: str,
    ) -> Child:
        """
        Start the process, optionally with a defect from sabotages.py; settings look like
        `sweep_seconds="3600"`.
        """
        self._ready.unlink(missing_ok=True)
        environment = self.environment | {f"HOLDFAST_{k.upper()}": value for k, value in settings.items()}
        if crash_at is not None:
            environment[CRASH_AT_VARIABLE] = crash_at
        self._child = start_process(run, environment, self._log, sabotage=sabotage, die_at=die_at)
        return self._child

    def start_to_die(self, left: set[str], run: Sequence[str] = EVERYTHING) -> Future[None]:
        """
        Crash and restart the process at each failpoint in `left`, in the order that it reaches them.

        A failpoint is removed from `left` once the process has crashed there. A killed process is not
        restarted.
        """
        return self._starting_again.submit(self._die_at_each, self.start(die_at=left, run=run), left, run)

    def _die_at_each(self, child: Child, left: set[str], run: Sequence[str]) -> None:
        while left:
            try:
                code = child.ended.result(TIMEOUT_SECONDS)
            except TimeoutError:
                raise AssertionError(f"it never came to {sorted(left)}") from None
            if code == -signal.SIGKILL:
                return
            assert code == CRASH_EXIT_CODE, "it died at its place, and only there"
            left.remove(child.died_at())
            child = self.start(die_at=left, run=run)

    def kill(self) -> None:
        if self._child is not None:
            self._child.kill()

    def wait_until_ready(self) -> None:
        wait_until(self._ready.exists, what="the process is ready", log=self.read_log)

    @property
    def _ready(self) -> Path:
        return self.folder / "ready"

    @property
    def _log(self) -> Path:
        return self.folder / "process.log"

    def read_log(self) -> str:
        return "\n".join(self._log.read_text(errors="replace").splitlines()[-30:])

    def logged(self, *names: str) -> list[dict[str, Any]]:
        """Return the lines that the process has logged under these names."""
        lines = [line for line in self._log.read_text().splitlines() if line.startswith("{")]
        return [line for line in map(json.loads, lines) if line["event"] in names]

    # The outside.

    def reconnect(self) -> None:
        """Reconnect the external clients after a broker outage."""
        self.shop.reconnect()
        self._bank_line = Amqp(self.broker_url)

    def run(self, *arguments: str) -> None:
        """Run an operator's command, which must succeed."""
        terminal = Terminal(self.environment | self._operators.variables)
        try:
            exit_code, output = terminal.run(arguments)
        finally:
            terminal.close()
        assert exit_code == 0, output

    def a_funded_seller(self) -> str:
        """Return a seller to whom `FUNDED_GROSS` was released, and who has not enrolled yet."""
        return next(self._funded_sellers)

    def fund_sellers(self) -> None:
        order = order_data(splits={f"rich-{number}": FUNDED_GROSS for number in range(FUNDED_SELLERS)})
        self.shop.send_event("order.paid", order)
        self.credits(order)
        self.shop.wait_for_events(lambda event: event.type == "hold.released", FUNDED_SELLERS)

    def credits(self, order: Mapping[str, Any]) -> None:
        self.send_bank_events("bank.credited", order)

    def send_bank_events(self, type_: str, order: Mapping[str, Any], **more: Any) -> None:
        """Publish a signed statement entry twice, since banks send duplicates too."""
        data = {name: order[name] for name in ("bank_reference", "amount", "currency")}
        data |= {"booked_at": now(), "statement_line": fresh("line"), **more}
        self.send_bank_event(type_, data)

    def send_bank_event(self, type_: str, data: Mapping[str, Any]) -> None:
        event = {
            "specversion": "1.0",
            "id": fresh("e"),
            "source": "/banks/sim",
            "type": type_,
            "time": now(),
            "datacontenttype": "application/json",
            "data": data,
        }
        body = json.dumps(event).encode()
        message = Message(body, type_, signed(self.bank.key, event["id"], body))
        self._bank_line.publish(message, message)

    def publish_raw(self, message: Message, *, exchange: str) -> None:
        self._bank_line.publish(message, exchange=exchange)

    def purge(self, *queues: str) -> None:
        with _channel(self.broker_url) as channel:
            for queue in queues:
                channel.queue_purge(queue)

    def lose_messages(self, queues: list[str], *, count: int, naming: Collection[str]) -> None:
        """
        Empty these queues until `count` messages that contain one of these names are gone.

        Their depth cannot show that: the process of the site's last scenario may have left probes in them.
        """
        bodies: list[bytes] = []
        with _channel(self.broker_url) as channel:

            def are_gone() -> bool:
                for queue in queues:
                    while (body := channel.basic_get(queue, auto_ack=True)[2]) is not None:
                        bodies.append(body)
                return sum(any(name.encode() in body for name in naming) for body in bodies) == count

            wait_until(are_gone, what=f"{count} messages are lost", log=lambda: bodies)

    # What became of it.

    def rows(self, statement: str, **values: object) -> list[Any]:
        with self.engine.begin() as connection:
            return list(connection.execute(text(statement), values))

    def value(self, statement: str, **values: object) -> Any:
        return self.rows(statement, **values)[0][0]

    def change(self, statement: str, **values: object) -> None:
        with self.engine.begin() as connection:
            connection.execute(text(statement), values)

    def let_days_pass(self, days: int) -> None:
        """Advance the database's clock. No process may be running, or its timers would fire early."""
        assert self._clock is not None, "this site goes with PostgreSQL's own clock"
        self._clock.step(days * self.day_seconds)
        # As if a relay had run meanwhile: an outage of that length would delay every release by a day.
        self.change(
            "UPDATE high_water_marks SET at = at + make_interval(secs => :seconds)",
            seconds=days * self.day_seconds,
        )

    def balance(self, seller: str) -> dict[str, int]:
        """Return the seller's balances by account, without the shop's side of the same postings."""
        accounts = balance(self.engine, self.shop.id, seller)
        return {account: minor for account, minor in accounts.items() if account in SELLER_KINDS}

    def wait_for_empty_outbox(self) -> None:
        wait_until(
            lambda: self.value("SELECT count(*) FROM outbox WHERE published_at IS NULL") == 0,
            what="every outbox row is published",
            log=self.read_log,
        )

    def wait_until_idle(self) -> None:
        """Wait until no work is in flight, then check every invariant."""
        queues = [
            *topology.WORK_QUEUES,
            *map(dead_letter_queue, topology.WORK_QUEUES),
            topology.QUARANTINE_QUEUE,
            topology.ORPHANS_QUEUE,
        ]
        self.wait_for_empty_outbox()
        left: dict[str, int] = {}

        def empty() -> bool:
            left.clear()
            left.update((queue, count) for queue, count in self._depths(queues).items() if count)
            return not left

        wait_until(empty, what="queues are empty", log=lambda: f"{left}\n{self.read_log()}")
        self._assert_all_events_delivered()
        self.check_audit()

    def check_audit(self) -> None:
        with self.engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
            broken = [finding for finding in run_audit(connection) if not finding.ok]
        assert [finding for finding in broken if not self.excused.issuperset(finding.examples)] == []
        assert find_violations(self.engine) == {}

    def _assert_all_events_delivered(self) -> None:
        """Assert that the shop has received every stored event at least once, and no other."""

        def ids() -> set[str]:
            return {
                str(row.event_id)
                for row in self.rows("SELECT event_id FROM events WHERE shop_id = :shop", shop=self.shop.id)
            }

        def has_received_all() -> bool:
            while self.shop.listen():
                pass
            return ids() <= {event.id for event in self.shop.received}

        wait_until(has_received_all, what="the shop heard every event")
        assert {event.id for event in self.shop.received} <= ids()

    def left_in(self, queue: str) -> int:
        """Count a queue's messages, except probes, once nobody consumes it and all are back in it."""
        with _channel(self.broker_url) as channel:

            def state() -> Any:
                return channel.queue_declare(queue, passive=True).method

            wait_until(lambda: state().consumer_count == 0, what=f"{queue} has no consumer any more")
            # Closing the channel returns them.
            return sum(channel.basic_get(queue)[1].type != PROBE_TYPE for _ in range(state().message_count))

    def depth_of(self, queues: list[str]) -> int:
        return sum(self._depths(queues).values())

    def _depths(self, queues: list[str]) -> dict[str, int]:
        with _channel(self.broker_url) as channel:
            return {
                queue: channel.queue_declare(queue, passive=True).method.message_count for queue in queues
            }


@contextmanager
def _channel(broker_url: str) -> Iterator[Any]:
    connection = BrokerConnection(pika.URLParameters(broker_url))
    try:
        yield connection.channel()
    finally:
        connection.close()


def prepare_database(url: str) -> None:
    """Migrate a database on a test's own server, which lacks the roles of a site's operators."""
    migrate(url)
    with database_engine(url) as engine, engine.begin() as connection:
        grant_roles(connection)


@contextmanager
def open_site(
    *,
    broker_url: str,
    database_url: str,
    bank: ExternalBank,
    folder: Path,
    sellers: bool = True,
    day_seconds: int = DAY_SECONDS,
) -> Iterator[Site]:
    """Set up a site and fund some sellers, unless its protection days are too long to wait for."""
    folder.mkdir()
    with ExitStack() as leaving:
        clock = None
        if day_seconds >= LONG_DAY_SECONDS:
            clock = leaving.enter_context(stepped_clock(database_url))
            clock.run()
        engine = leaving.enter_context(database_engine(database_url))
        site = Site(
            broker_url=broker_url,
            database_url=database_url,
            engine=engine,
            bank=bank,
            folder=folder,
            day_seconds=day_seconds,
            clock=clock,
        )
        leaving.callback(site.close)
        if sellers and clock is None:
            site.start()
            site.fund_sellers()
            site.kill()
        yield site


def random_bytes_text() -> str:
    """Text that no other message has."""
    return base64.b64encode(os.urandom(12)).decode()
