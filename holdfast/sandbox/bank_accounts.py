"""A process that registers an unknown bank account when its first statement arrives.

Only `holdfast up` runs this, alongside the ISO 20022 connector; in production, operators register the
operating accounts. It runs the same commands as two operators would, and they appear in the audit trail.
"""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

from sqlalchemy import Connection, create_engine, text
from sqlalchemy.exc import SQLAlchemyError

from accounting.operators.store import BY_FIRST_STATEMENT
from banks.iso20022.profile import Profile, read_profile
from holdfast.launcher.supervisor import READY_FILE_VARIABLE
from holdfast.sandbox.env_files import programs
from holdfast.sandbox.variables import BANK_PROFILE_VARIABLE, DATABASE_VARIABLE, SECOND_VARIABLE
from infra.postgres.session import connection_arguments, prepare_sessions
from infra.settings import read_schema
from infra.stop_signals import on_stop_signal
from ledger.references import comparable

_POLL_SECONDS = 1.0
# A failed command logs its cause, and an immediate retry would fail the same way.
_TIMEOUT_SECONDS = 10.0


def find_commands(connection: Connection, profile: Profile) -> Iterator[tuple[str, ...]]:
    """Yield the commands that register the statements' accounts and enable the profile's payouts."""
    for row in connection.execute(
        text("""
            SELECT DISTINCT ON (s.bank_id, s.account_key)
                   s.bank_id, s.account_key, s.account, s.currency, s.opening_minor,
                   s.first_day - 1 AS opening_day, a.account_key IS NOT NULL AS is_known,
                   EXISTS (SELECT FROM bank_accounts AS paying
                           WHERE paying.currency = s.currency AND paying.pays_out) AS has_payouts
            FROM bank_statements AS s
            LEFT JOIN bank_accounts AS a ON (a.bank_id, a.account_key) = (s.bank_id, s.account_key)
            ORDER BY s.bank_id, s.account_key, s.first_day, s.received_at
        """)
    ):
        why = ("--why", BY_FIRST_STATEMENT)
        if not row.is_known:
            opening = (f"--opening={row.opening_minor}", f"--as-of={row.opening_day}")
            terms = ("--currency", row.currency, "--purpose", "clients", *opening)
            yield ("bank", "account", "add", row.bank_id, row.account, *terms, *why)
        paying = profile.account(None, row.currency)
        if not row.has_payouts and paying is not None and comparable(paying.id) == row.account_key:
            yield ("bank", "account", "payouts", row.bank_id, row.account, *why)


def _run_with_approval(command: Sequence[str]) -> bool:
    """Run a command, approve it as the second operator if required, and return whether it was executed."""
    program = programs() / "holdfast"
    # Its errors go to the log.
    done = subprocess.run([program, *command, "--json"], check=False, stdout=subprocess.PIPE)  # noqa: S603 - our own
    proposal = json.loads(done.stdout).get("proposal") if done.returncode == 0 else None
    if proposal is not None:
        second = os.environ | {DATABASE_VARIABLE: os.environ[SECOND_VARIABLE]}
        done = subprocess.run([program, "proposal", "approve", str(proposal)], check=False, env=second)  # noqa: S603
    return done.returncode == 0


def main() -> int:
    """Poll for new accounts until stopped."""
    stopping = threading.Event()
    on_stop_signal(lambda _number: stopping.set())
    profile = read_profile(Path(os.environ[BANK_PROFILE_VARIABLE]))
    arguments = connection_arguments(os.environ[DATABASE_VARIABLE], "holdfast-bank-accounts")
    engine = create_engine("postgresql+psycopg://", connect_args=arguments, isolation_level="AUTOCOMMIT")
    prepare_sessions(engine, {}, schema=read_schema())
    if ready_file := os.environ.get(READY_FILE_VARIABLE):
        Path(ready_file).touch()
    while not stopping.wait(_POLL_SECONDS):
        try:
            with engine.connect() as connection:
                commands = [*find_commands(connection, profile)]
        except SQLAlchemyError as error:
            sys.stderr.write(f"the database does not answer: {type(error).__name__}\n")
            stopping.wait(_TIMEOUT_SECONDS)
            continue
        if not all(_run_with_approval(command) for command in commands):
            stopping.wait(_TIMEOUT_SECONDS)
    engine.dispose()
    return 0


if __name__ == "__main__":
    sys.exit(main())
