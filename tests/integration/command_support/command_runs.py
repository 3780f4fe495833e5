"""Helpers to run the `holdfast` command and inspect its results."""

import base64
import functools
import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from accounting.audit.archives import check_archives
from accounting.audit.own_signatures import prove_heads
from infra.keys.opening import prove_encrypted
from infra.keys.vault import open_vault
from infra.messaging.outbox import CommandRow
from infra.postgres.engine import create_database_engine
from infra.settings import load_settings
from tests.workflow_support.cached_plans import run_audit_with_cached_plans
from tests.workflow_support.harness import Harness


@dataclass(frozen=True, slots=True)
class Ran:
    """A command's exit code and output."""

    exit_code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)


Holdfast = Callable[..., Ran]


def a_public_key() -> str:
    """Return a new Ed25519 public key as the command takes it."""
    return base64.b64encode(Ed25519PrivateKey.generate().public_key().public_bytes_raw()).decode()


@functools.lru_cache(maxsize=1)
def _auditors_engine(database_url: str):
    """One session for a module's audits; it ends when the module's database is dropped."""
    return create_database_engine(load_settings(database_url=database_url), application_name="tests-audit")


def books_are_right(holdfast: Holdfast) -> None:
    """
    Assert that the audit finds nothing.

    A module's first audit is the command's. Later ones run the same checks on plans that are kept.

    Two checks are skipped: no relay chains postings here and the harness backdates some of them; and the
    events given to the harness are not signed.
    """
    settings = load_settings()
    misses = _auditors_engine.cache_info().misses
    engine = _auditors_engine(settings.database_url)
    if _auditors_engine.cache_info().misses > misses:
        broken = {check["name"] for check in holdfast("audit", "--json").json["checks"] if not check["ok"]}
    else:
        with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
            findings = [*run_audit_with_cached_plans(connection), *check_archives(connection)]
            assert not prove_heads(connection).broken
            assert not prove_encrypted(connection, open_vault(settings)).broken
        broken = {finding.check.name for finding in findings if not finding.ok}
    assert broken - {"postings_are_chained_in_time", "inbox_was_signed"} == set()


def outbox_mark(harness: Harness) -> int:
    """Return the outbox's current position, for `relay_since`."""
    return int(harness.value("SELECT coalesce(max(outbox_id), 0) FROM outbox"))


def relay_since(harness: Harness, since: int) -> None:
    """Handle the outbox's undelayed commands after this position, as the relay would."""
    commands = [
        CommandRow(row.queue, row.command, row.arguments, row.delay_ms)
        for row in harness.execute(
            "SELECT queue, command, CAST(arguments AS text) AS arguments, delay_ms FROM outbox"
            " WHERE outbox_id > :since AND command IS NOT NULL AND delay_ms = 0 ORDER BY outbox_id",
            since=since,
        )
    ]
    for row in commands:
        harness.handle(row)
    harness.run()


def event_types(harness: Harness, shop: str) -> list[str]:
    """Return the types of a shop's events, oldest first."""
    return [
        row.type
        for row in harness.execute(
            "SELECT type FROM events WHERE shop_id = :shop ORDER BY occurred_at", shop=shop
        )
    ]


def actions_on(harness: Harness, subject: str) -> list[tuple[str, str, str]]:
    """Return the operator, action and reason of each logged action on a subject."""
    return [
        (row.operator, row.action, row.reason)
        for row in harness.execute(
            "SELECT operator, action, reason FROM operator_actions WHERE subject = :s ORDER BY action_id",
            s=subject,
        )
    ]
