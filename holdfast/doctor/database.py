"""Check the database: versions, clock, schema, keys, and work that is waiting or stuck."""

import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial

from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from accounting.journal.restore_store import belongs_to_another_server
from holdfast.doctor.api_check import check_api_watch
from holdfast.doctor.backups import check_backups
from holdfast.doctor.data_loss import check_data_loss
from holdfast.doctor.diagnosis import Diagnosis, engine_of, settings_of
from holdfast.doctor.operators import check_operators
from holdfast.doctor.passkeys import check_passkeys
from holdfast.doctor.reconciler import check_reconciler
from holdfast.doctor.replay import check_replay
from holdfast.doctor.running import DoctorCheck, run_checks
from holdfast.doctor.server import check_collation, check_server
from holdfast.doctor.versions import check_versions
from holdfast.failures import database_place, diagnose_database_error
from holdfast.monitoring import health
from holdfast.monitoring.health import count_unresolved
from holdfast.office.repair.quarantine.store import count_open
from infra.keys.own import find_own_public_keys
from infra.keys.reencryption import count_under_other_keys
from infra.keys.vault import open_vault
from infra.postgres.citus import citus_problem
from infra.postgres.deployment import find_day_length, is_production, refuses_older_code
from infra.postgres.engine import read_now
from infra.postgres.namespace import schema_of
from infra.postgres.revisions import current_revision, pending_contraction, schema_problem
from infra.postgres.rights_check import find_foreign_logins, find_missing_rights, may_everybody_create
from infra.settings import PUBLIC_SCHEMA, Environment, Settings
from workers.escrow.interruptions.api_decisions import CHECK_EXPIRY, ApiState
from workers.escrow.interruptions.api_store import find_api_state
from workers.escrow.interruptions.store import find_interruptions, find_outage_delay
from workers.payout.pauses.store import find_data_loss_stops, find_pauses
from workers.payout.withdrawals.store import count_in_review
from workers.shops.collection_store import find_shops_with_neither

# Signature and lockout times have minutes of tolerance, so a skew of seconds is harmless.
_MAX_SKEW_SECONDS = 10.0
# By exporter gauge: a generous threshold in seconds, the problem above it, and the remedy.
_RELAY = "check that a relay is running and its `/livez` answers"
_PROGRESS = {
    "holdfast_seal_age_seconds": (
        90.0,
        "the balance rollup has not advanced",
        f"{_RELAY}, and look in pg_stat_activity for a long write transaction",
    ),
    "holdfast_oldest_due_hold_seconds": (
        300.0,
        "a releasable hold has been overdue",
        "see `deferred work`; if none waits, check that an escrow worker and a relay are running",
    ),
}
# Longer than the relay's longest retry delay, and than its lease on a row.
_RELAY_SECONDS = 120.0
# The deadline for all checks together; each has its own session and statement timeout.
_CHECKS_SECONDS = 6.0
_NAMED_AT_MOST = 5

_Query = Callable[[Connection, Settings], Iterator[Diagnosis]]


def check_database() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return
    with engine_of(settings) as engine:
        try:
            with engine.connect() as connection:
                version = health.read_server_version(connection)
                yield Diagnosis("database", True, f"PostgreSQL {version} at {database_place(settings)}")
                yield _clock(connection)
                problem = citus_problem(connection) or schema_problem(connection)
        except SQLAlchemyError as error:
            detail, remedy = diagnose_database_error(error, settings)
            yield Diagnosis("database", False, detail, remedy)
            return
        if problem is not None:
            detail, _, remedy = problem.rpartition(": ")
            yield Diagnosis("schema", False, detail, remedy)
            return
        checks = [DoctorCheck(name, partial(_with, engine, settings, name, check)) for name, check in _CHECKS]
        yield from run_checks(checks, seconds=_CHECKS_SECONDS)


def _one(look: Callable[[Connection], Diagnosis]) -> _Query:
    return lambda connection, _settings: iter((look(connection),))


def _with(engine: Engine, settings: Settings, name: str, check: _Query) -> Iterator[Diagnosis]:
    """Run a check in its own session, so that a locked table affects only the checks that read it."""
    try:
        with engine.connect() as connection:
            yield from check(connection, settings)
    except SQLAlchemyError as error:
        detail, remedy = diagnose_database_error(error, settings)
        yield Diagnosis(name, False, detail, remedy)


def _operators(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    yield from check_operators(connection)


def _data_loss(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    yield from check_data_loss(connection)
    yield from check_replay(connection)


def _reconciler(connection: Connection, settings: Settings) -> Iterator[Diagnosis]:
    yield from check_reconciler(connection, sweep_seconds=settings.sweep_seconds)


def _server(connection: Connection, settings: Settings) -> Iterator[Diagnosis]:
    yield check_server(connection, settings)


def _quarantine(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    waiting = ", ".join(f"{count} {kind}" for kind, count in count_open(connection).items())
    look = "see `holdfast quarantine list`" if waiting else ""
    yield Diagnosis("quarantine", True, waiting or "no open messages", look)


def _progress(connection: Connection) -> Diagnosis:
    """Find overdue work: a hung process keeps its connections, so no other check notices it."""
    late = []
    for name, (limit_seconds, what, remedy) in _PROGRESS.items():
        seconds = health.read_gauge(connection, name)
        if seconds > limit_seconds:
            late.append((f"{what} for {seconds:.0f} s", remedy))
    due = health.read_outbox_delay_seconds(connection)
    if due > _RELAY_SECONDS:
        late.append((f"an outbox row has been due for {due:.0f} s and no relay has tried it", _RELAY))
    by_queue = health.count_refused_by_queue(connection, for_seconds=_RELAY_SECONDS)
    refused = [f"{count} for {queue}" for queue, count in by_queue.items()]
    if refused:
        counts = ", ".join(refused[:_NAMED_AT_MOST])
        detail = f"the broker keeps refusing outbox rows: {counts}"
        late.append((detail, "see `shops`, `broker alarms` and `topology`: a queue is full or missing"))
    if not late:
        return Diagnosis("progress", True, "none")
    details, remedies = zip(*late, strict=True)
    return Diagnosis("progress", False, "; ".join(details), "; ".join(dict.fromkeys(remedies)))


def _credit_routing(connection: Connection) -> Diagnosis:
    """Report shops whose credits are identified only by reference; one such shop is allowed."""
    neither = find_shops_with_neither(connection)
    if len(neither) <= 1:
        return Diagnosis("whose money", True, "every credit can be attributed to one shop")
    more = f" and {len(neither) - _NAMED_AT_MOST} more" if len(neither) > _NAMED_AT_MOST else ""
    return Diagnosis(
        "whose money",
        True,
        f"{len(neither)} shops have neither a reference prefix nor a collection account:"
        f" {', '.join(neither[:_NAMED_AT_MOST])}{more}",
        "run `holdfast shop collection add`; until then, one shop can use another's references",
    )


def _schema(connection: Connection) -> Diagnosis:
    revision = current_revision(connection)
    waiting = pending_contraction(connection)
    if waiting is None and refuses_older_code(connection, revision):
        return Diagnosis("schema", True, f"revision {revision}")
    if waiting is None:
        detail = f"revision {revision}; new features stay disabled until the upgrade is finalized"
        return Diagnosis(
            "schema",
            True,
            detail,
            "when no process of an older release is left, run `holdfast migrate --finalize`",
        )
    detail = f"revision {revision}; revision {waiting} is pending until the upgrade is finalized"
    return Diagnosis(
        "schema",
        True,
        detail,
        "when no process of an older release is left, run `holdfast migrate --finalize`",
    )


def _ledger_origin(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    if belongs_to_another_server(connection):
        yield Diagnosis(
            "ledger",
            False,
            "copied from another cluster (by a dump or logical replication); balances would be wrong",
            "run `holdfast recover rebuild-rollup` as the database owner",
        )


def _remedies(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    """Report failed refunds and unmatched bank entries in suspense, which need an operator's decision."""
    refunds, lines = count_unresolved(connection)
    yield Diagnosis(
        "refunds",
        True,
        f"{refunds} failed" if refunds else "none failed",
        "see `holdfast refund list --state failed`" if refunds else "",
    )
    yield Diagnosis(
        "suspense",
        True,
        f"{lines} statement entries match no order" if lines else "no unmatched statement entries",
        "see `holdfast suspense list`" if lines else "",
    )


def _clock(connection: Connection) -> Diagnosis:
    before = time.monotonic()
    theirs = read_now(connection)
    ours = datetime.now(UTC)
    # The database read its clock about half a round trip ago.
    skew = (ours - theirs).total_seconds() - (time.monotonic() - before) / 2
    ok = abs(skew) <= _MAX_SKEW_SECONDS
    where = "ahead of" if skew > 0 else "behind"
    return Diagnosis(
        "clock",
        ok,
        f"this machine is {abs(skew):.3f} s {where} the database",
        "" if ok else "synchronise both clocks with NTP: a hold is released only when it is due by both",
    )


def _day_length(connection: Connection, settings: Settings) -> Iterator[Diagnosis]:
    yield _compare_day_length(connection, settings)


def _compare_day_length(connection: Connection, settings: Settings) -> Diagnosis:
    stored = find_day_length(connection)
    if stored is None:
        return Diagnosis("day length", False, "none is stored", "run `holdfast migrate`")
    if stored != settings.protection_day_seconds:
        return Diagnosis(
            "day length",
            False,
            f"the database has {stored} seconds, but HOLDFAST_PROTECTION_DAY_SECONDS is"
            f" {settings.protection_day_seconds}",
            f"set it to {stored}",
        )
    return Diagnosis("day length", True, f"{stored} seconds")


def _rights(connection: Connection) -> Diagnosis:
    """Check the group roles' privileges; the membership of logins is not checked."""
    missing = find_missing_rights(connection)
    if not missing and may_everybody_create(connection):
        schema = schema_of(connection)
        return Diagnosis(
            "rights",
            False,
            f"every login can create tables and functions in schema {schema}"
            + (" (the default up to PostgreSQL 14)" if schema == PUBLIC_SCHEMA else ""),
            f"as that schema's owner: REVOKE CREATE ON SCHEMA {schema} FROM PUBLIC",
        )
    if not missing:
        return Diagnosis("rights", True, "each group role has the privileges that its processes need")
    more = f" and {len(missing) - _NAMED_AT_MOST} more" if len(missing) > _NAMED_AT_MOST else ""
    detail = f"{', '.join(missing[:_NAMED_AT_MOST])}{more}: missing"
    return Diagnosis("rights", False, detail, "run `holdfast migrate`, which grants them again")


def _shared_roles(connection: Connection, settings: Settings) -> Iterator[Diagnosis]:
    """In production, warn about logins that have the same privileges in another database."""
    in_production = settings.environment is Environment.PRODUCTION or is_production(connection)
    if in_production and (logins := find_foreign_logins(connection)):
        more = f" and {len(logins) - _NAMED_AT_MOST} more" if len(logins) > _NAMED_AT_MOST else ""
        yield Diagnosis(
            "rights",
            True,
            "these logins have the same privileges in another database on this server:"
            f" {', '.join(logins[:_NAMED_AT_MOST])}{more}",
            "in both databases, GRANT CONNECT to their own logins only, and REVOKE CONNECT from PUBLIC",
        )


def _own_keys(connection: Connection) -> Diagnosis:
    missing = {"sig", "enc"} - {key["use"] for key in find_own_public_keys(connection)["keys"]}
    if missing:
        detail = f"no key of use {' and '.join(sorted(missing))}"
        return Diagnosis("own keys", False, detail, "run `holdfast migrate`")
    return Diagnosis("own keys", True, "a signing key and an encryption key are present")


def _payouts(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    """Warn of each stop. A pause is deliberate, and the check for data loss reports a loss as an error."""
    stops = find_data_loss_stops(connection)
    pauses = find_pauses(connection)
    for stop in stops:
        yield Diagnosis("payouts", True, f"stopped: {stop.cause}", stop.remedy)
    for pause in pauses:
        yield Diagnosis(
            "payouts",
            True,
            f"paused: {pause.shop or 'all shops'} since {pause.paused_at:%Y-%m-%d %H:%M} UTC by"
            f" {pause.paused_by} ({pause.reason})",
            f"once its cause is resolved, run `{pause.resume_command}`",
        )
    if not (stops or pauses):
        yield Diagnosis("payouts", True, "not paused")


def _releases(connection: Connection) -> Diagnosis:
    """Warn of a pause, which may be forgotten, and of outages that keep prolonging the wait."""
    interruptions = find_interruptions(connection)
    api = find_api_state(connection)
    details = []
    for interruption in interruptions:
        shop = interruption["shop"] or "all shops"
        started_at = interruption["started_at"]
        waits_until = interruption["waits_until"]
        if waits_until is None:
            details.append(
                f"{shop}: paused since {started_at:%Y-%m-%d %H:%M} UTC by"
                f" {interruption['paused_by']} ({interruption['reason']})"
            )
        else:
            details.append(
                f"{shop}: delayed until {waits_until:%Y-%m-%d %H:%M:%S} UTC by the {interruption['cause']}"
                f" from {started_at:%Y-%m-%d %H:%M:%S} to {interruption['ended_at']:%Y-%m-%d %H:%M:%S}"
            )
    is_paused = any(interruption["waits_until"] is None for interruption in interruptions)
    remedy = "once the shop can send disputes again, run `holdfast releases resume`" if is_paused else ""
    if delay := find_outage_delay(connection):
        details.insert(0, str(delay))
        if delay.needs_attention and not is_paused:
            remedy = "check whether a relay keeps restarting or losing its connections, and run two relays"
            if api is not None:
                remedy += "; their logs also show whether the check of HOLDFAST_API_CHECK_URL keeps failing"
    if api is not None and (fault := _find_api_fault(api, now=read_now(connection))):
        detail, api_remedy = fault
        details.insert(0, detail)
        remedy = f"{api_remedy}; {remedy}" if is_paused else api_remedy
    return Diagnosis("releases", True, "; ".join(details) or "not paused or delayed", remedy)


def _find_api_fault(api: ApiState, *, now: datetime) -> tuple[str, str] | None:
    """Return why releases wait for the relays' check of the API, and the remedy."""
    if now - api.checked_at > CHECK_EXPIRY:
        return (
            f"they wait for a check of the API, and the last was at {api.checked_at:%Y-%m-%d %H:%M:%S} UTC",
            "start a relay of this release, with or without HOLDFAST_API_CHECK_URL",
        )
    if api.outage_started_at is not None:
        return (
            f"relays cannot reach the API ({api.problem})",
            "check the API, its broker, proxy and certificate, and the relays' HOLDFAST_API_CHECK_URL",
        )
    return None


def _reviews(connection: Connection) -> Diagnosis:
    count, oldest = count_in_review(connection)
    if oldest is None:
        return Diagnosis("reviews", True, "no withdrawal awaits review")
    detail = f"{count} withdrawals await review, the oldest since {oldest:%Y-%m-%d %H:%M} UTC"
    return Diagnosis("reviews", True, detail, "see `holdfast withdrawal list` and `holdfast payouts list`")


def _encryption(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    """Check whether any rows still need an old key; skipped if this shell has no encryption key."""
    settings = settings_of(Resource.VAULT)
    if settings is None:
        return
    others = count_under_other_keys(connection, open_vault(settings))
    if not others:
        yield Diagnosis("encryption", True, "all data is encrypted under the current key")
        return
    listed = ", ".join(f"{count} {what}" for what, count in others.items())
    has_old_keys = settings.old_encryption_keys is not None
    yield Diagnosis(
        "encryption",
        has_old_keys,
        f"encrypted under another key: {listed}",
        "run `holdfast keys reencrypt`"
        if has_old_keys
        else "set HOLDFAST_ENCRYPTION_KEY to the key that they need, or add that to"
        " HOLDFAST_OLD_ENCRYPTION_KEYS and run `holdfast keys reencrypt`",
    )


# In the order in which they are shown.
_CHECKS: tuple[tuple[str, _Query], ...] = (
    ("schema", _one(_schema)),
    ("versions", _one(check_versions)),
    ("ledger", _ledger_origin),
    ("day length", _day_length),
    ("own keys", _one(_own_keys)),
    ("rights", _one(_rights)),
    ("rights", _shared_roles),
    ("whose money", _one(_credit_routing)),
    ("forgetting", _data_loss),
    ("sweep", _reconciler),
    ("payouts", _payouts),
    ("releases", _one(_releases)),
    ("api check", check_api_watch),
    ("reviews", _one(_reviews)),
    ("encryption", _encryption),
    ("passkeys", check_passkeys),
    ("quarantine", _quarantine),
    ("refunds and suspense", _remedies),
    ("progress", _one(_progress)),
    ("server", _server),
    ("collation", check_collation),
    ("backups", check_backups),
    ("operators", _operators),
)
