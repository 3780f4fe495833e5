"""The demo's private installation in the local folder's `demo`, deleted at the end unless it is kept.

Servers that the caller configures are used as they are; only the workers and the bank are then private.
"""

import base64
import fcntl
import json
import os
import secrets
import shutil
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Any, Self

import psycopg
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pika.exceptions import AMQPError
from psycopg.conninfo import make_conninfo
from pydantic import AfterValidator, AmqpDsn, TypeAdapter, ValidationError
from sqlalchemy import NullPool, create_engine

from banks.keys import read_signing_key
from holdfast.sandbox.demo.checks import Expectation
from holdfast.sandbox.demo.clients import Sign, sign_with_ed25519, sign_with_hmac
from holdfast.sandbox.demo.errors import DemoFailed
from holdfast.sandbox.demo.insiders import try_as_insiders
from holdfast.sandbox.demo.scenario import Balance, DemoShop, Signing, reference_prefix
from holdfast.sandbox.env_files import without_generated
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.installation import Installation, local_folder, make_folder
from holdfast.sandbox.private_bank import BANK_ID
from holdfast.sandbox.services import is_private_url
from holdfast.sandbox.variables import BANK_KEY_VARIABLE, CONNECTOR_VARIABLE
from infra.database_hosts import check_database_url, conninfo_of
from infra.files import read_json_object, write_whole
from infra.postgres.session import connection_arguments, prepare_sessions
from infra.rabbitmq.amqp import BadBrokerUrl, parse_broker_url
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.queue_depth import Missing, NotAllowed, Seen, look_at_queues
from infra.rabbitmq.topology import PAYMENT_INTAKE
from infra.settings import PUBLIC_SCHEMA, PausePayoutsOn, read_schema
from ledger.accounts import ASSET_KINDS, HOUSE, AccountKind
from workers.escrow.holds.decisions import Funding
from workers.relay.days import Days

# So short that 3 to 7 days pass while somebody watches.
DAY_SECONDS = 1
_LONGEST_DAY_SECONDS = 10
_CONNECT_SECONDS = 5
_RESTART_SECONDS = 30.0
_POLL_SECONDS = 0.05
# The demo adds the keys itself, and its days are too short for a deadline to pay.
_PLAIN_SHOP = ("--terms-only", "--no-accept-overpayments", "--unpaid-days", "0")
_SECRET_BYTES = 32

_SCHEMA_VARIABLE = "HOLDFAST_DATABASE_SCHEMA"
_DAY_VARIABLE = "HOLDFAST_PROTECTION_DAY_SECONDS"
_KEY_VARIABLES = ("HOLDFAST_ENCRYPTION_KEY", "HOLDFAST_PASSWORD_PEPPERS")
_BROKER_VARIABLE = "HOLDFAST_BROKER_URL"
_DATABASE_VARIABLE = "HOLDFAST_DATABASE_URL"

_INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

_SERVERS: Mapping[str, TypeAdapter[Any]] = {
    _BROKER_VARIABLE: TypeAdapter(AmqpDsn),
    _DATABASE_VARIABLE: TypeAdapter(Annotated[str, AfterValidator(check_database_url)]),
}

Announce = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class AuditResult:
    """The result of `holdfast audit`."""

    ok: bool
    checks: Sequence[Mapping[str, Any]]


class Stage:
    """Starts, operates and removes the demo's installation; only one may run in a local folder."""

    def __init__(self, caller: Mapping[str, str], *, bank: str = "", keep: bool = False) -> None:
        """Configure the installation, with `bank` as HOLDFAST_BANK; nothing is started or written.

        Raises:
            DemoFailed: a configured server cannot be used for a demo.
        """
        caller = without_generated(caller)
        self._local = local_folder()
        self._keep = keep
        self._is_kept = False
        self.folder = self._local / "demo"
        self.given: dict[str, str] = {}
        for name in _SERVERS:
            url = caller.get(name, "")
            # Do not use the servers of `holdfast up`, even if a sourced .local/env names them.
            if url and not is_private_url(url, self._local):
                self.given[name] = _checked_url(name, url)
        if self.given and caller.get("HOLDFAST_ENVIRONMENT") == "production":
            raise DemoFailed(
                "HOLDFAST_ENVIRONMENT is production: the demo does not run on production servers"
            )
        # The caller's schema goes with the caller's database.
        self._schema = read_schema(caller) if _DATABASE_VARIABLE in self.given else PUBLIC_SCHEMA
        self.day_seconds = self._choose_day(caller)
        self.suffix = f"-{secrets.token_hex(3)}" if self.given else ""
        self._check_broker()
        if bank and _DATABASE_VARIABLE in self.given:
            raise DemoFailed(
                f"without {_DATABASE_VARIABLE}: the connector's journal and its folder belong together, and"
                " the folder is removed in the end"
            )
        self._installation = Installation(
            self.folder, caller=self._environment(caller) | {CONNECTOR_VARIABLE: bank}
        )
        self._registered: list[str] = []
        self._broker_urls: dict[str, str] = {}
        self._lock: Any = None

    def __enter__(self) -> Self:
        make_folder(self._local)
        self._lock = (self._local / "demo.lock").open("w")
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self._lock.close()
            raise DemoFailed(f"another demo is running in {self._local}") from None
        # The last demo may have been kept or killed.
        self._remove()
        return self

    def __exit__(self, *_: object) -> None:
        # A second Ctrl-C must not interrupt the cleanup.
        before = {number: signal.signal(number, signal.SIG_IGN) for number in _INTERRUPTIONS}
        try:
            if not self._is_kept:
                self._remove()
                self._forget_shops()
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)
            self._lock.close()

    @property
    def has_own_database(self) -> bool:
        return _DATABASE_VARIABLE not in self.given

    @property
    def is_explored(self) -> bool:
        """Whether the demo's own database is kept, for somebody to explore."""
        return self._keep and self.has_own_database

    @property
    def bank_url(self) -> str:
        return self._installation.bank_url

    @property
    def api_url(self) -> str | None:
        return self._installation.api_url

    @property
    def bank_folder(self) -> Path:
        """The parent of the connector's folders."""
        return self._installation.bank_folder

    @property
    def log_folder(self) -> Path:
        return self._installation.folders.log

    def start(self, announce: Announce) -> None:
        """Start servers, bank and workers, schema and topology applied; return when all are ready."""
        self._installation.up(announce)

    def leave_running(self) -> Installation:
        """Cancel the cleanup, and return the installation."""
        self._is_kept = True
        return self._installation

    def keep_logs(self) -> Path | None:
        """Copy the processes' logs before the cleanup; return their location."""
        kept = self._local / "log" / "demo"
        if not self.log_folder.is_dir():
            return None
        shutil.rmtree(kept, ignore_errors=True)
        shutil.copytree(self.log_folder, kept)
        return kept

    # --- as the operator ---

    def register(self, shop: DemoShop) -> Sign:
        """Register a shop and its key with the `holdfast` command; return its signing function."""
        command = self._installation.run_command
        self._registered.append(shop.shop_id)
        terms = ("--protection-days", str(shop.protection_days), "--funding", shop.funding.value)
        prefix = ("--reference-prefix", reference_prefix(shop.shop_id))
        start = ("--period-starts", "funding" if shop.funding is Funding.CONFIRMED else "payment")
        command("shop", "create", shop.shop_id, *_PLAIN_SHOP, *terms, *start, *prefix)
        self._broker_urls[shop.shop_id] = self._installation.shop_broker_url(shop.shop_id)
        scopes = ("--scope", "orders", "--scope", "sellers")
        if shop.signing is Signing.HMAC:
            secret = secrets.token_bytes(_SECRET_BYTES)
            file = self.folder / "secrets" / f"{shop.shop_id}.hmac"
            write_whole(file, f"whsec_{base64.b64encode(secret).decode()}\n", mode=0o600)
            command("shop", "key", "add", shop.shop_id, *scopes, "--hmac-file", str(file))
            return sign_with_hmac(secret)
        key = Ed25519PrivateKey.generate()
        public = base64.b64encode(key.public_key().public_bytes_raw()).decode()
        command("shop", "key", "add", shop.shop_id, *scopes, "--ed25519", public)
        return sign_with_ed25519(key)

    def register_for_http(self, shop_id: str, webhook_url: str) -> tuple[str, str]:
        """Register a shop that has no broker user; return its API key and its webhook secret."""
        command = self._installation.run_command
        self._registered.append(shop_id)
        terms = ("--protection-days", "3", "--period-starts", "funding")
        command(
            "shop", "create", shop_id, *_PLAIN_SHOP, *terms, "--reference-prefix", reference_prefix(shop_id)
        )
        key = json.loads(
            command("shop", "api-key", "add", shop_id, "--scope", "orders", "--scope", "sellers", "--json")
        )
        endpoint = json.loads(command("shop", "webhook", "set", shop_id, "--url", webhook_url, "--json"))
        return key["api_key"], endpoint["secret"]

    def broker_url(self, shop_id: str) -> str:
        """Return the broker's URL with the user that a registered shop was given."""
        return self._broker_urls[shop_id]

    def public_keys(self) -> list[dict[str, str]]:
        """Return Holdfast's public keys (JWK), as a shop is given them."""
        key_set = json.loads(self._installation.run_command("keys", "public", "--json"))
        return [dict(jwk) for jwk in key_set["keys"]]

    def balances(self, shop: DemoShop) -> dict[str, Balance]:
        """Return each seller's balances in the shop's currency, from `holdfast balances`."""
        printed = self._installation.run_command("balances", "--shop", shop.shop_id, "--json")
        names = Balance.__dataclass_fields__
        balances = {}
        for seller in json.loads(printed):
            amounts = seller["balances"][shop.currency]
            balances[seller["seller"]] = Balance(**{name: amounts[name] for name in names})
        return balances

    def ask(self, *arguments: str) -> Any:  # noqa: ANN401 - JSON
        """Run a `holdfast` command and return its parsed JSON output; None if it fails."""
        try:
            return json.loads(self._installation.run_command(*arguments, "--json"))
        except LocalServiceError:
            return None

    def run(self, *arguments: str) -> None:
        """Run a command, and have the second operator approve it if it needs that."""
        proposal = json.loads(self._installation.run_command(*arguments, "--json")).get("proposal")
        if proposal is not None:
            self._installation.run_command("proposal", "approve", str(proposal), as_second=True)

    def record_today(self) -> set[str]:
        """Record today's reconciliation, as the relay would after midnight; return the currencies done."""
        arguments = connection_arguments(
            self._installation.owner_environment()[_DATABASE_VARIABLE], "holdfast-demo"
        )
        engine = create_engine("postgresql+psycopg://", connect_args=arguments, poolclass=NullPool)
        prepare_sessions(engine, {}, schema=self._schema)
        Days(engine, PausePayoutsOn.NEVER, settled_seconds=-timedelta(days=1).total_seconds()).record()
        return {row[0] for row in self._query("SELECT currency FROM day_records WHERE subject = ''", {})}

    def add_client_account(self, account: str, currency: str) -> None:
        """Register an account at the simulated bank for client money, and pay out from it."""
        self.run("bank", "account", "add", BANK_ID, account, "--currency", currency, "--purpose", "clients")
        self.run("bank", "account", "payouts", BANK_ID, account)

    def safeguarding(self, currency: str) -> dict[str, Any]:
        """Return the result of `holdfast safeguarding` for one currency; others may have no account."""
        found = json.loads(self._installation.run_command("safeguarding", "--json", may_say_no=True))
        reports: list[dict[str, Any]] = found if isinstance(found, list) else [found]
        return next(report for report in reports if report["currency"] == currency)

    def bank_login(self) -> tuple[str, Sign]:
        """Return the broker's URL with the bank's user, and how the bank signs."""
        key = read_signing_key(Path(self._installation.environment()[BANK_KEY_VARIABLE]))
        return self._installation.bank_broker_url, sign_with_ed25519(key)

    def audit(self) -> AuditResult:
        """Return the result of `holdfast audit`, whether it passes or fails."""
        try:
            said = json.loads(self._installation.run_command("audit", "--json"))
        except LocalServiceError as error:
            return AuditResult(ok=False, checks=[{"name": str(error), "ok": False, "checked": 0}])
        return AuditResult(bool(said["ok"]), said["checks"])

    # --- direct database queries ---

    def account_totals(self, shop_id: str) -> dict[AccountKind, int]:
        """Sum a shop's ledger accounts, each signed by its normal (debit or credit) balance."""
        rows = self._query(
            "SELECT account, sum(net_minor) FROM balance_lines WHERE shop_id = %(shop)s GROUP BY account",
            {"shop": shop_id},
        )
        totals = {AccountKind(account): int(net) for account, net in rows}
        return {kind: -net if kind in ASSET_KINDS else net for kind, net in totals.items()}

    def suspense_is_empty(self) -> bool | None:
        """Return whether every credit matched an order; None if the database also holds other data."""
        if _DATABASE_VARIABLE in self.given:
            return None
        return not any(self.account_totals(HOUSE).values())

    def has_credit(self, statement_line: str) -> bool:
        return bool(
            self._query(
                "SELECT 1 FROM bank_credits WHERE statement_line = %(line)s", {"line": statement_line}
            )
        )

    def quarantine_reason(self, body: bytes) -> str | None:
        """Return the quarantine reason of this exact message."""
        rows = self._query(
            "SELECT reason FROM recorded_messages WHERE kind = 'quarantine' AND body = %(body)s",
            {"body": body},
        )
        return str(rows[0][0]) if rows else None

    def _query(self, statement: str, values: Mapping[str, object]) -> list[tuple[Any, ...]]:
        with _connect(self._installation.database_url) as connection:
            return connection.execute(statement.encode(), values).fetchall()

    def try_as_insiders(self) -> list[Expectation]:
        """Run the insider attempts, which corrupt the ledger; skipped if the database is kept."""
        return [] if self._keep or _DATABASE_VARIABLE in self.given else try_as_insiders(self._installation)

    # --- fault injection ---

    def kill(self, name: str) -> int:
        """End a worker as an out-of-memory killer would (`kill -9`); return the process id it had."""
        facts = self._process(name)
        pid = facts.get("pid")
        if not isinstance(pid, int):
            raise DemoFailed(f"{name} is not running")
        os.kill(pid, signal.SIGKILL)
        return pid

    def wait_until_back(self, name: str, *, killed_pid: int) -> float:
        """Return how many seconds it took until the supervisor had the worker ready again."""
        begun_at = time.monotonic()
        while time.monotonic() - begun_at < _RESTART_SECONDS:
            facts = self._process(name)
            if facts.get("state") == "ready" and facts.get("pid") != killed_pid:
                return time.monotonic() - begun_at
            time.sleep(_POLL_SECONDS)
        raise DemoFailed(f"{name} was not ready again within {_RESTART_SECONDS:.0f} s after kill -9")

    def _process(self, name: str) -> dict[str, object]:
        processes = read_json_object(self._installation.folders.state).get("processes")
        facts = processes.get(name) if isinstance(processes, dict) else None
        return facts if isinstance(facts, dict) else {}

    # --- setup and cleanup ---

    def _environment(self, caller: Mapping[str, str]) -> dict[str, str]:
        """Return the caller's environment without the settings of other installations."""
        environment = {name: value for name, value in caller.items() if not name.startswith("HOLDFAST_")}
        environment |= self.given
        if _DATABASE_VARIABLE in self.given and caller.get(_SCHEMA_VARIABLE):
            environment[_SCHEMA_VARIABLE] = self._schema
        # A dozen processes start; where this is set, each would compile every module anew.
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        environment[_DAY_VARIABLE] = str(self.day_seconds)
        # Short, so that a bank timeout occurs during the demo.
        environment["HOLDFAST_BANK_TIMEOUT_SECONDS"] = "1"
        environment["HOLDFAST_DRAIN_SECONDS"] = "5"
        if _DATABASE_VARIABLE in self.given:
            # Keys and passwords in the database outlive this run, so the secrets that protect them must too.
            lasting = Installation(caller=caller).environment()
            environment |= {name: lasting[name] for name in _KEY_VARIABLES}
        return environment

    def _choose_day(self, caller: Mapping[str, str]) -> int:
        url = self.given.get(_DATABASE_VARIABLE)
        if url is None:
            return DAY_SECONDS
        seconds = _day_of(url, self._schema)
        if seconds is None:
            asked = caller.get(_DAY_VARIABLE, "")
            seconds = int(asked) if asked.isdecimal() and int(asked) else DAY_SECONDS
        if seconds > _LONGEST_DAY_SECONDS:
            raise DemoFailed(
                f"a protection day lasts {seconds} s in this database, and the demo waits for "
                "several: use a database without Holdfast's tables, or one with days of at most "
                f"{_LONGEST_DAY_SECONDS} s"
            )
        return seconds

    def _check_broker(self) -> None:
        url = self.given.get(_BROKER_VARIABLE)
        if url is not None and _DATABASE_VARIABLE not in self.given and _has_workers(url):
            raise DemoFailed(
                f"workers of another Holdfast consume {PAYMENT_INTAKE} at {_BROKER_VARIABLE} and "
                "would take the demo's messages; give the demo its own vhost"
            )

    def _forget_shops(self) -> None:
        """Delete the shops' queues from the caller's broker, unless the caller's database also keeps the
        shops.
        """
        if _BROKER_VARIABLE in self.given and _DATABASE_VARIABLE not in self.given and self._registered:
            with BrokerConnection(parse_broker_url(self.given[_BROKER_VARIABLE])) as connection:
                for shop_id in self._registered:
                    connection.shared_channel().queue_delete(f"events.{shop_id}")

    def _remove(self) -> None:
        if self.folder.exists():
            Installation(self.folder, caller={}).down()
            shutil.rmtree(self.folder)


def _checked_url(variable: str, url: str) -> str:
    try:
        _SERVERS[variable].validate_python(url)
    except ValidationError:
        # `from None`: the error repeats the URL, and that may hold a password.
        raise DemoFailed(f"{variable} is not the URL of such a server") from None
    return url


def _connect(database_url: str) -> psycopg.Connection[tuple[Any, ...]]:
    return psycopg.connect(make_conninfo(**conninfo_of(database_url)), connect_timeout=_CONNECT_SECONDS)


def _day_of(database_url: str, schema: str) -> int | None:
    try:
        with _connect(database_url) as connection:
            connection.execute("SELECT set_config('search_path', %s, true)", [schema])
            if connection.execute("SELECT to_regclass('deployment')").fetchone() == (None,):
                return None
            row = connection.execute("SELECT protection_day_seconds FROM deployment").fetchone()
            return int(row[0]) if row else None
    except psycopg.Error as error:
        raise DemoFailed(f"{_DATABASE_VARIABLE}: {' '.join(str(error).split())}") from error


def _has_workers(broker_url: str) -> bool:
    try:
        connection = BrokerConnection(parse_broker_url(broker_url))
    except BadBrokerUrl as error:
        raise DemoFailed(str(error)) from None
    except (AMQPError, OSError) as error:
        raise DemoFailed(f"{_BROKER_VARIABLE}: can't connect ({type(error).__name__})") from error
    with connection:
        [look] = look_at_queues(connection, [PAYMENT_INTAKE])
    match look:
        case Seen():
            return look.consumers > 0
        case Missing():
            return False
        case NotAllowed():
            raise DemoFailed(
                f"{_BROKER_VARIABLE}: its user may not do everything in the vhost ({look.reply_text})"
            )
