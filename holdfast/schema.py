"""Create or upgrade a database: the schema, the day length, the first keys and the roles' privileges."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from psycopg.errors import LockNotAvailable
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.errors import BadUsage, CommandFailed
from accounting.operators.store import count_operators, has_any_approval, record_set_up, register_this_login
from holdfast.approvals.carry_over_store import carry_over_first_approvals
from holdfast.environment import Environment
from holdfast.failures import database_failures
from holdfast.launcher.catalogue import PROCESSES
from holdfast.office.staff.first_approvals_store import DRAFTS_SQL
from infra.keys.own import ensure_own_keys
from infra.keys.reencryption import OWN_KEYS, reencrypt
from infra.postgres.citus import citus_problem
from infra.postgres.connected import ProcessSession, describe_sessions, find_process_sessions
from infra.postgres.deployment import (
    are_logins_enforced,
    begin_single_operator_mode,
    date_older_data,
    enforce_logins,
    ensure_day_length,
    find_day_length,
    is_production,
    is_single_operator_mode,
    refuses_older_code,
    require_this_code,
)
from infra.postgres.migrate import MisplacedSchema, migrate
from infra.postgres.namespace import find_asked_schema
from infra.postgres.open_transactions import describe_long_transactions
from infra.postgres.revisions import (
    current_revision,
    exclusion_problem,
    find_installations,
    find_unknown_revision,
    head_revision,
    misplaced_schema,
    pending_contraction,
)
from infra.postgres.roles import (
    NotGranted,
    grant_roles,
)
from infra.settings import Environment as Production
from infra.settings import Settings

_TWO = 2
# How long finalizing waits for old processes that are stopping.
_STOPPING_SECONDS = 60.0
_LOOK_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class Upgraded:
    """The state of a database after `upgrade_database`."""

    revision: str | None
    waiting: str | None
    """A pending schema revision that only `migrate --finalize` applies."""
    is_finalized: bool
    roles_problem: str | None
    """Why the roles' privileges were not granted."""
    is_newer: bool = False
    """Whether the schema is a newer release's. It then keeps its privileges, and nothing is pending here."""


def check_schema_choice(settings: Settings) -> str | None:
    """
    Return a warning if the URL or the role has a search path that does not begin with the schema in use.

    Raises:
        CommandFailed: a new installation would be created in `public` by default, although that search path
            or an existing installation suggests another schema.
    """
    schema = settings.database_schema
    with Environment(Resource.DATABASE, settings, opens_old_database=True).reading() as connection:
        if problem := misplaced_schema(connection):
            raise CommandFailed(problem)
        installations = find_installations(connection)
        asked = find_asked_schema(connection)
    reason = None if asked in {None, schema} else f"the search_path of the URL or role begins with `{asked}`"
    if schema not in installations and "database_schema" not in settings.model_fields_set:
        if installations:
            reason = f"Holdfast's tables are in the schema `{'`, `'.join(installations)}`"
        if reason:
            raise CommandFailed(
                f"nothing was changed, because {reason}: set HOLDFAST_DATABASE_SCHEMA to the schema to use,"
                " even if that is `public`"
            )
    return reason and f"{reason}, but Holdfast uses only HOLDFAST_DATABASE_SCHEMA, which is `{schema}`"


def upgrade_database(
    settings: Settings,
    *,
    finalize: bool = False,
    one_operator: bool = False,
    ignore_connected: bool = False,
    warn: Callable[[str], None] = lambda _message: None,
) -> Upgraded:
    """
    Bring the database of `settings` up to date, as its owner; it is safe to repeat.

    A newer release's schema and privileges are left alone, so that a deployment can be rolled back. A
    database from before the previous release changes only with `finalize`, because its processes may be
    running, and cannot work with this schema and its privileges.

    Raises:
        CommandFailed: the database is unavailable, is too old, excludes this code, has another day length, or
            cannot run with one operator; another transaction is in the way; or finalizing lacks operators,
            would exclude a connected process, or meets a newer schema.
    """
    environment = Environment(Resource.DATABASE | Resource.VAULT, settings, opens_old_database=finalize)
    with environment.reading() as connection:
        refuse_citus(connection)
        newer = check_newer_schema(connection)
    if newer and finalize:
        raise CommandFailed(
            f"cannot finalize: the schema is at revision {newer}, and this release knows only"
            f" {head_revision()}. Only the newer release can finalize it, once all processes run that release"
        )
    if finalize and not ignore_connected:
        # Look before any change too: a later refusal leaves new tables without their privileges.
        _await_old_processes(environment, warn)
    if not newer:
        _migrate(settings, contract=False)
    _set_up(environment, one_operator=one_operator)
    if finalize:
        if not ignore_connected:
            _await_old_processes(environment, warn)
        elif old := _find_old_sessions(environment):
            warn(f"finalizing although older processes are connected: {describe_sessions(old)}")
        _finalize(environment)
    else:
        _end_typed_names(environment, warn)
    with environment.changing() as connection:
        carry_over_first_approvals(connection, DRAFTS_SQL, seconds=settings.proposal_seconds)
        record_set_up(connection)
    _move_own_keys(environment)
    if newer:
        return Upgraded(newer, waiting=None, is_finalized=True, roles_problem=None, is_newer=True)
    with environment.reading() as connection:
        revision = current_revision(connection)
        waiting = pending_contraction(connection)
        contracted = refuses_older_code(connection, head_revision())
    return Upgraded(revision, waiting, contracted, grant_privileges(environment))


def check_newer_schema(connection: Connection) -> str | None:
    """
    Return the schema's revision if a newer release has migrated it.

    Raises:
        CommandFailed: that schema excludes this code, or the revision is of no newer release.
    """
    revision = find_unknown_revision(connection)
    if revision is None:
        return None
    if not (revision.isdigit() and len(revision) == len(head_revision()) and revision > head_revision()):
        raise CommandFailed(
            f"nothing was changed, because the table alembic_version has the revision {revision}, which is"
            " not Holdfast's: check HOLDFAST_DATABASE_URL and HOLDFAST_DATABASE_SCHEMA"
        )
    if problem := exclusion_problem(connection):
        raise CommandFailed(f"nothing was changed, because {problem}")
    return revision


def _set_up(environment: Environment, *, one_operator: bool) -> None:
    """Give a new database its day length, keys and kind of operators; check those of any other."""
    settings = environment.settings
    with environment.changing() as connection:
        is_new = find_day_length(connection) is None
        stored = ensure_day_length(connection, settings.protection_day_seconds)
        if stored != settings.protection_day_seconds:
            raise BadUsage(
                f"this database was created with a day of {stored} seconds, but"
                f" HOLDFAST_PROTECTION_DAY_SECONDS is {settings.protection_day_seconds}: set it to"
                f" {stored}, or use a new database"
            )
        ensure_own_keys(connection, environment.vault)
        if is_new:
            enforce_logins(connection, production=settings.environment is Production.PRODUCTION)
            if not is_production(connection):
                register_this_login(connection)
        if one_operator:
            _allow_one_operator(connection)
        record_set_up(connection)


def refuse_citus(connection: Connection) -> None:
    """Raise `CommandFailed` if Citus distributes the schema, or would distribute a new one."""
    if (problem := citus_problem(connection)) is not None:
        raise CommandFailed(problem)


@contextmanager
def migration_failures(settings: Settings) -> Iterator[None]:
    """Translate database errors into `CommandFailed`; after a lock timeout, name the open transactions."""
    try:
        with database_failures(settings):
            yield
    except CommandFailed as error:
        if not isinstance(getattr(error.__cause__, "orig", None), LockNotAvailable):
            raise
        names = ""
        environment = Environment(Resource.DATABASE, settings, opens_old_database=True)
        with suppress(CommandFailed), environment.reading() as connection:
            names = describe_long_transactions(connection)
        which = f": {names}" if names else ", such as a long report, a dump or another `migrate`"
        raise CommandFailed(
            f"stopped waiting for a lock, because another transaction is open{which}. Repeat the command when"
            " it has ended; it continues where it stopped"
        ) from error


def _migrate(settings: Settings, *, contract: bool) -> None:
    with migration_failures(settings):
        try:
            migrate(settings.database_url, schema=settings.database_schema, contract=contract)
        except MisplacedSchema as error:
            raise CommandFailed(str(error)) from error


def _allow_one_operator(connection: Connection) -> None:
    """
    Let a team of one work without approvals, unless that would end dual control that is in force.

    With two operators the option has no effect, so a script that has always passed it keeps working.
    """
    if is_single_operator_mode(connection) or count_operators(connection) >= _TWO:
        return
    if are_logins_enforced(connection) and (is_production(connection) or has_any_approval(connection)):
        raise CommandFailed(
            "--one-operator cannot switch dual control off in production, or once a proposal has been"
            " approved. Run the command without it, and register two operators with `holdfast operator add`"
        )
    begin_single_operator_mode(connection)


def _end_typed_names(environment: Environment, warn: Callable[[str], None]) -> None:
    """
    Enforce logins in a database that release 0.13.0 created outside production, and never finalized.

    That release's processes work either way, so this does not wait for `--finalize`.
    """
    with environment.changing() as connection:
        if are_logins_enforced(connection):
            return
        enforce_logins(connection, production=environment.settings.environment is Production.PRODUCTION)
        record_set_up(connection)
        operators = count_operators(connection)
    warn(
        f"operators are identified by their database logins from now on (registered: {operators}). Register"
        " the others with `holdfast operator add`; then repeat `holdfast migrate`, which carries their first"
        " approvals over"
    )


def _find_old_sessions(environment: Environment) -> list[ProcessSession]:
    """Return the sessions that finalizing would exclude; none in a new or finalized database."""
    head = head_revision()
    with environment.reading() as connection:
        if not current_revision(connection) or (
            pending_contraction(connection) is None and refuses_older_code(connection, head)
        ):
            return []
        return [
            session for session in find_process_sessions(connection, PROCESSES) if session.is_older_than(head)
        ]


def _await_old_processes(environment: Environment, warn: Callable[[str], None]) -> None:
    """Raise `CommandFailed` unless the processes of older releases disconnect within a minute."""
    deadline = time.monotonic() + _STOPPING_SECONDS
    looks = 0
    while old := _find_old_sessions(environment):
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"cannot finalize: older processes are still connected: {describe_sessions(old)}. They would"
                " mishandle what finalizing enables. Stop them and repeat the command, or pass"
                " --ignore-connected if these are only a pooler's idle sessions or another installation's"
            )
        looks += 1
        # At the first look, it may be a session of this release that is just opening.
        if looks == _TWO:
            warn(f"waiting up to {_STOPPING_SECONDS:.0f} s for these to stop: {describe_sessions(old)}")
        time.sleep(_LOOK_SECONDS)


def _finalize(environment: Environment) -> None:
    """Drop what only older releases use, and enforce logins if such a release has not."""
    settings = environment.settings
    with environment.reading() as connection:
        operators = count_operators(connection)
        needed = 1 if is_single_operator_mode(connection) else _TWO
        is_enforced = are_logins_enforced(connection)
    if not is_enforced and operators < needed:
        raise CommandFailed(
            f"cannot finalize: dual control needs two operators, and {operators} are registered."
            " Register them with `holdfast operator add`, or pass --one-operator for a team of"
            " one"
        )
    # First, because a contract migration may raise `oldest_code`.
    with environment.changing() as connection:
        date_older_data(connection)
        record_set_up(connection)
    _migrate(settings, contract=True)
    with environment.changing() as connection:
        require_this_code(connection)
        enforce_logins(connection, production=settings.environment is Production.PRODUCTION)
        record_set_up(connection)


def _move_own_keys(environment: Environment) -> None:
    """Re-encrypt Holdfast's private keys under the current key; only the owner can read all of them."""
    with environment.engine() as engine:
        list(reencrypt(engine, environment.vault, [OWN_KEYS]))


def grant_privileges(environment: Environment) -> str | None:
    """Grant the privileges; return the reason if that is not possible."""
    with migration_failures(environment.settings), environment.changing() as connection:
        try:
            grant_roles(connection)
        except NotGranted as error:
            return str(error)
    return None
