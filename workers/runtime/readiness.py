"""Readiness checks: the database accepts writes, the broker accepts messages, the queues are consumed."""

import threading
from typing import Final

from sqlalchemy import Connection, Engine, text
from sqlalchemy.exc import SQLAlchemyError

from infra.crypto.encryption import Vault
from infra.keys.own import encryption_key_problem
from infra.observability.health import Check, Observer, first_problem
from infra.postgres.polling import poll
from infra.rabbitmq.broker import HoldfastBroker
from infra.rabbitmq.exchange_names import EVENTS_EXCHANGE
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from workers.runtime.failures import describe_failure

# No shop has an empty id, so no queue is bound to this key: the broker confirms the probe and drops it.
PROBE: Final = Outgoing(EVENTS_EXCHANGE, ".readiness", b"", content_type="application/octet-stream")
PROBE_SECONDS = 3.0
# A commit takes milliseconds; a synchronous standby that is dead makes it wait for ever.
COMMIT_SECONDS = 5.0

_STATE = text(
    """
    SELECT current_setting('transaction_read_only')::boolean AS read_only, pg_is_in_recovery() AS standby,
           (SELECT count(*) FROM pg_stat_activity
            WHERE wait_event = 'SyncRep' AND state_change < clock_timestamp() - make_interval(secs => :most)
           ) AS waiting
    """
)


def watch_readiness(
    engine: Engine, vault: Vault, publisher: Publisher, broker: HoldfastBroker, stopping: threading.Event
) -> Check:
    """Start the observers and return a non-blocking readiness check."""
    observers = (
        Observer("the database", lambda: database_problem(engine, vault)),
        Observer("the broker", lambda: broker_problem(publisher)),
    )
    for observer in observers:
        observer.start(stopping)

    return lambda: first_problem(
        [
            *(lambda observer=observer: observer.problem for observer in observers),
            lambda: broker.unready_because,
        ]
    )


def database_problem(engine: Engine, vault: Vault) -> str | None:
    """Return why the database cannot run a unit of work now; blocks until the database responds."""
    try:
        return poll(engine, lambda connection: _find_problem(connection, vault))
    except SQLAlchemyError as error:
        return f"the database cannot be read ({describe_failure(error)})"


def _find_problem(connection: Connection, vault: Vault) -> str | None:
    problem = encryption_key_problem(connection, vault)
    if problem is not None:
        return problem
    state = connection.execute(_STATE, {"most": COMMIT_SECONDS}).one()
    if state.standby:
        return "the database is a standby and does not accept writes"
    if state.read_only:
        return "the database is read-only (25006)"
    if state.waiting:
        return f"{state.waiting} commits wait for a synchronous standby of the database"
    return None


def broker_problem(publisher: Publisher) -> str | None:
    """Return why nothing can be published now."""
    [outcome] = publisher.publish([PROBE], timeout_s=PROBE_SECONDS, counted=False)
    if outcome is not PublishOutcome.UNKNOWN:
        return None
    blocked = publisher.blocked_because
    if blocked is not None:
        return f"the broker does not accept messages: {blocked}"
    if not publisher.connected:
        return "the broker can't be reached"
    return f"the broker has not confirmed a message within {PROBE_SECONDS:.0f} s"
