"""The lock that keeps other connectors off a database, whatever their folder."""

import threading

from sqlalchemy import Connection, Engine, text

from banks.iso20022.payments import store
from banks.startup_errors import CannotStart
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.startup import LockTaken

# A host that loses power leaves its session open, so set an idle timeout; `hold` runs more often.
_SILENT_AT_MOST = "3min"


def try_lock_out_connectors(connection: Connection) -> bool:
    """Keep connectors from starting until the transaction ends; return False if one is running."""
    key = lock_key(connection, AdvisoryLock.BANK_CONNECTOR)
    return bool(connection.scalar(text("SELECT pg_try_advisory_xact_lock(:key)"), {"key": key}))


class ConnectorLock:
    """An advisory lock in a session of its own. Thread-safe."""

    def __init__(self, engine: Engine, bank_id: str) -> None:
        self._engine = engine
        self._bank_id = bank_id
        self._session: Connection | None = None
        self._using = threading.Lock()

    def hold(self) -> None:
        """
        Take the lock or confirm that it is still held, and then claim the journal.

        Raises:
            LockTaken: another session holds it.
            CannotStart: the journal belongs to another bank.
            SQLAlchemyError: the session is lost; the next call opens another.
        """
        with self._using:
            if self._session is None or self._session.invalidated:
                # SQLAlchemy would connect it again, but without its options.
                self._session = self._engine.connect().execution_options(isolation_level="AUTOCOMMIT")
                self._session.execute(text(f"SET idle_session_timeout = '{_SILENT_AT_MOST}'"))
            key = lock_key(self._session, AdvisoryLock.BANK_CONNECTOR)
            if not self._session.scalar(text("SELECT pg_try_advisory_lock(:key)"), {"key": key}):
                raise LockTaken(
                    "another connector is using this database; if its machine has failed, its session ends"
                    f" within {_SILENT_AT_MOST}"
                )
            owner = store.claim_journal(self._session, self._bank_id)
        if owner != self._bank_id:
            raise CannotStart(
                f"this database has the journal of bank {owner}, and a journal is one bank's: give the"
                f" connector of {self._bank_id} a database of its own (see docs/operate/connector.md)"
            )
