"""
High-water marks: records of the database's state, kept outside it to detect data lost in a restore.

A relay commits a mark here and only then publishes it to the broker (`infra.rabbitmq.mark_stream`). So the
database has every mark that the broker has, and everything committed before that mark. A database that lacks
a mark is an older copy: a lagging standby that was promoted, a backup or a dump.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID, uuid4

import msgspec
from msgspec import Struct
from sqlalchemy import Connection, text
from sqlalchemy.exc import DBAPIError

from accounting.facts import is_open_hold_sql
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.arrays import array_of
from infra.postgres.lookups import filter_sql
from infra.postgres.tables import IS_ANSWER
from ledger.ids import ALL_SHOPS, SellerId, ShopId
from workers.escrow.disputes.operator_decisions import ACTIONS
from workers.escrow.interruptions.decisions import Interruption
from workers.escrow.interruptions.store import find_in_force
from workers.ordering.lost_decision_store import (
    CORRECTED,
    CORRECTION_PROPOSED,
    OperatorDecision,
    Origin,
    RefundCorrection,
    list_parts,
)
from workers.ordering.replay_store import find_all_processed_until
from workers.recovery.stream_gaps import Gap

# The broker keeps marks for less than that; see `infra.rabbitmq.topology`.
_KEEP_SECONDS = 3_600
# An action may commit this long after its timestamp, so several marks list it.
_ACTIONS_REACH = timedelta(minutes=2)
# A request may wait ten minutes for the `approvals` process before it becomes a proposal.
_PROPOSALS_REACH = _ACTIONS_REACH + timedelta(minutes=10)
_ACTIONS_AT_MOST = 20
_INTERRUPTIONS_AT_MOST = 10
_SUBJECT_CHARACTERS = 200
_HEXADECIMAL = 16


@dataclass(frozen=True, slots=True)
class ListedAction:
    """
    An operator's action, with enough detail to repeat it.

    An open proposal to refund is listed too, as `refund_proposed` with its order and `seller_ids`. If it is
    lost, the view `refund_proposals` still holds those shares. Likewise, the gate holds the refund of a lost
    `correction`, whether that was made or only proposed.
    """

    at: datetime
    operator: str
    action: str
    subject: str
    decision: OperatorDecision | None = None
    seller_ids: tuple[SellerId, ...] = ()
    correction: RefundCorrection | None = None


class HighWaterMark(Struct, frozen=True):
    """
    A high-water mark: the database's latest outbox row, event, chain link and WAL position at one time.

    `outbox_id` and `link_id` are 0 if there is no row yet. A field is None if the server did not provide it.
    `actions` lists recent operator actions, oldest first; only the broker stores them. It is None in marks
    written by an earlier release, and so is `gap`, the latest period in which the broker may have restarted.
    `interruptions` are those that delayed releases at that time.
    """

    mark_id: UUID
    at: datetime
    server_started_at: datetime
    database_oid: int
    system_identifier: str | None
    timeline: int | None
    lsn: str | None
    outbox_id: int
    event_id: UUID | None
    link_id: int
    link_hash: bytes | None
    actions: tuple[ListedAction, ...] | None = None
    gap: Gap | None = None
    interruptions: tuple[Interruption, ...] = ()

    @property
    def run(self) -> tuple[datetime, int]:
        """The server's start time and the database's oid, which change with a restart or restore."""
        return self.server_started_at, self.database_oid


class BadMark(ValueError):
    """The data is not a high-water mark in this version's format."""


@dataclass(frozen=True, slots=True)
class Server:
    """A database and its server's start time; `run` identifies the pair uniquely."""

    now: datetime
    started_at: datetime
    database_oid: int

    @property
    def run(self) -> tuple[datetime, int]:
        return self.started_at, self.database_oid


@dataclass(frozen=True, slots=True)
class Identity:
    """
    Optional server identity; a field is None if the login may not query it or the server has no value.

    `replayed_to` and `replayed_at` are set on a former standby or restored server until it restarts: the WAL
    position where it diverges from the primary, and the commit time of its last transaction before that.
    """

    system_identifier: str | None = None
    timeline: int | None = None
    replayed_to: str | None = None
    replayed_at: datetime | None = None


def encode_mark(mark: HighWaterMark) -> bytes:
    return msgspec.json.encode(mark)


def decode_mark(body: bytes) -> HighWaterMark:
    """
    Parse a high-water mark from the body of a broker message.

    Raises:
        BadMark: the data is not a valid mark.
    """
    try:
        return msgspec.json.decode(body, type=HighWaterMark)
    except msgspec.MsgspecError as error:
        raise BadMark(str(error)) from error


def try_mark_lock(connection: Connection) -> bool:
    """Try to take the lock for checking and writing high-water marks, until the transaction ends."""
    return bool(
        connection.execute(
            text("SELECT pg_try_advisory_xact_lock(:key)"),
            {"key": lock_key(connection, AdvisoryLock.HIGH_WATER)},
        ).scalar_one()
    )


def find_server(connection: Connection) -> Server:
    """Query the server's start time and the database's identity."""
    now, started_at, database_oid = connection.execute(
        text("""
                SELECT clock_timestamp(), pg_postmaster_start_time(),
                       (SELECT CAST(oid AS bigint) FROM pg_database WHERE datname = current_database())
            """)
    ).one()
    return Server(now=now, started_at=started_at, database_oid=database_oid)


def find_identity(connection: Connection) -> Identity:
    """
    Query the server's identity, which describes a loss but is not needed to detect one.

    Call once per server run: each refused query leaves a line in the server's log.
    """
    # `write_mark` calls `pg_current_wal_insert_lsn` only if this succeeds.
    segment = _ask_if_allowed(connection, "pg_walfile_name(pg_current_wal_insert_lsn())")
    return Identity(
        _ask_if_allowed(connection, "CAST((pg_control_system()).system_identifier AS text)"),
        int(segment[:8], _HEXADECIMAL) if segment else None,
        _ask_if_allowed(connection, "CAST(pg_last_wal_replay_lsn() AS text)"),
        _ask_if_allowed(connection, "pg_last_xact_replay_timestamp()"),
    )


def _ask_if_allowed(connection: Connection, expression: str) -> Any:  # noqa: ANN401 - whatever it is
    try:
        with connection.begin_nested():
            return connection.execute(text(f"SELECT {expression}")).scalar_one()
    except DBAPIError as error:
        if error.connection_invalidated:
            raise
        return None


def write_mark(
    connection: Connection, server: Server, identity: Identity, gap: Gap | None = None
) -> HighWaterMark:
    """Store the database's current position as a high-water mark; delete marks long expired at the broker."""
    lsn = "NULL" if identity.timeline is None else "pg_current_wal_insert_lsn()"
    row = connection.execute(
        text(f"""
            WITH expired AS (
                DELETE FROM high_water_marks WHERE at < statement_timestamp() - interval '{_KEEP_SECONDS} s')
            SELECT clock_timestamp() AS at, CAST({lsn} AS text) AS lsn,
                   coalesce((SELECT max(outbox_id) FROM outbox), 0) AS outbox_id,
                   -- Skip answers to queries. They are deleted after a while, which would look like data
                   -- loss.
                   (SELECT event_ids[1]
                    FROM (SELECT event_ids, type FROM outbox ORDER BY outbox_id DESC LIMIT 200) AS newest
                    WHERE event_ids IS NOT NULL AND NOT {IS_ANSWER} LIMIT 1) AS event_id,
                   coalesce(link.link_id, 0) AS link_id, link.hash AS link_hash
            FROM (SELECT) AS one
            LEFT JOIN (SELECT link_id, hash FROM chain_links ORDER BY link_id DESC LIMIT 1) AS link ON true
        """)
    ).one()
    mark = HighWaterMark(
        mark_id=uuid4(),
        at=row.at,
        server_started_at=server.started_at,
        database_oid=server.database_oid,
        system_identifier=identity.system_identifier,
        timeline=identity.timeline,
        lsn=row.lsn,
        outbox_id=row.outbox_id,
        event_id=row.event_id,
        link_id=row.link_id,
        link_hash=None if row.link_hash is None else bytes(row.link_hash),
        actions=_find_actions(connection),
        gap=gap,
        interruptions=find_in_force(connection, limit=_INTERRUPTIONS_AT_MOST),
    )
    _insert(connection, [mark], forgotten_id=None, processed_until=find_all_processed_until(connection))
    return mark


# Only with the shares that they hold: one that was released before must be released again.
_OPEN_PROPOSALS = f"""
    SELECT r.proposed_at, (SELECT proposed_by FROM proposals WHERE proposal_id = r.proposal_id),
           'refund_proposed', r.shop_id || '/' || r.order_id, NULL, held.seller_ids
    FROM refund_proposals AS r
    CROSS JOIN LATERAL (
        SELECT array_agg(h.seller_id ORDER BY h.seller_id) AS seller_ids
        FROM payments AS p JOIN holds AS h USING (payment_id)
        WHERE (p.shop_id, p.order_id) = (r.shop_id, r.order_id) AND r.sellers ? h.seller_id
          AND {filter_sql(is_open_hold_sql("h"))}
    ) AS held
    WHERE r.is_undecided AND r.proposed_at > statement_timestamp() - CAST(:proposals_reach AS interval)
      AND held.seller_ids IS NOT NULL
    ORDER BY r.proposed_at DESC LIMIT :most
"""
_CORRECTION_PROPOSALS = """
    proposals WHERE command = 'refund correct' AND effect #>> '{0,details,refund_key}' IS NOT NULL"""
_OPEN_CORRECTIONS = f"""
    SELECT proposed_at, proposed_by, '{CORRECTION_PROPOSED}', effect #>> '{{0,subject}}',
           effect #> '{{0,details}}', CAST('{{}}' AS text[])
    FROM {_CORRECTION_PROPOSALS} AND state IN ('proposed', 'approved')
      AND proposed_at > statement_timestamp() - CAST(:proposals_reach AS interval)
    ORDER BY proposed_at DESC LIMIT :most
"""


def _find_actions(connection: Connection) -> tuple[ListedAction, ...]:
    rows = connection.execute(
        text(f"""
            (SELECT acted_at, operator, action, left(subject, :characters),
                    CASE WHEN action = ANY(CAST(:decisions AS text[])) THEN details END,
                    CAST('{{}}' AS text[])
             FROM (SELECT * FROM operator_actions ORDER BY action_id DESC LIMIT :most) AS newest
             WHERE acted_at > statement_timestamp() - CAST(:reach AS interval) ORDER BY action_id)
            UNION ALL ({_OPEN_PROPOSALS}) UNION ALL ({_OPEN_CORRECTIONS})
        """),
        {
            "characters": _SUBJECT_CHARACTERS,
            "most": _ACTIONS_AT_MOST,
            "reach": _ACTIONS_REACH,
            "proposals_reach": _PROPOSALS_REACH,
            "decisions": [*ACTIONS.values(), CORRECTED],
        },
    )
    actions = [
        ListedAction(
            at=acted_at,
            operator=operator,
            action=action,
            subject=subject,
            decision=_read_decision(action, subject, details),
            seller_ids=tuple(seller_ids),
            correction=_read_correction(action, subject, details),
        )
        for acted_at, operator, action, subject, details, seller_ids in rows
    ]
    return tuple(sorted(actions, key=lambda listed: listed.at))


def _read_decision(action: str, subject: str, details: Mapping[str, Any] | None) -> OperatorDecision | None:
    """Return the refund or resolution that an action has logged. Earlier releases did not log its order."""
    if action not in ACTIONS.values() or details is None or "order" not in details:
        return None
    shop_id, _, subject_id = subject.partition("/")
    return OperatorDecision(
        shop_id=ShopId(shop_id),
        order_id=details["order"],
        origin="dispute" if action == ACTIONS["dispute"] else "refund",
        subject_id=subject_id,
        currency=details["currency"],
        parts=list_parts(details["parts"], details.get("named_fees", {})),
        new_period=details.get("new_period", False),
    )


def _read_correction(action: str, subject: str, details: Mapping[str, Any] | None) -> RefundCorrection | None:
    if action not in {CORRECTED, CORRECTION_PROPOSED} or details is None:
        return None
    origin: Origin = "dispute" if "dispute" in details else "refund"
    return RefundCorrection(
        refund_key=UUID(details["refund_key"]),
        shop_id=ShopId(subject.partition("/")[0]),
        order_id=details["order"],
        origin=origin,
        refund_id=details[origin],
        currency=details["currency"],
        parts=list_parts(details["parts"], {}),
        attempt=details["attempt"],
        stage=details["stage"],
    )


def find_forgotten_actions(
    connection: Connection, kept: HighWaterMark | None, lacking: Sequence[HighWaterMark]
) -> list[ListedAction] | None:
    """
    Return the operator actions that the high-water marks list but the database has lost.

    Return None if they are unknown: the broker has dropped marks since the database's last one, no relay
    wrote marks for a while, or an earlier release wrote them.
    """
    listed_actions: dict[ListedAction, None] = {}
    before = kept
    for mark in lacking:
        if before is None or mark.actions is None or mark.at - before.at > _ACTIONS_REACH:
            return None
        listed_actions |= dict.fromkeys(mark.actions)
        before = mark
    recorded_times = set(
        connection.execute(
            text(f"""
                SELECT acted_at FROM operator_actions WHERE acted_at = ANY(CAST(:moments AS timestamptz[]))
                UNION ALL
                SELECT proposed_at FROM refund_proposals
                WHERE proposed_at = ANY(CAST(:moments AS timestamptz[])) AND proposal_id IS NOT NULL
                  AND order_id IS NOT NULL
                UNION ALL
                SELECT proposed_at FROM {_CORRECTION_PROPOSALS}
                  AND proposed_at = ANY(CAST(:moments AS timestamptz[]))
            """),
            {"moments": array_of([action.at for action in listed_actions])},
        ).scalars()
    )
    return [action for action in listed_actions if action.at not in recorded_times]


def find_unknown(connection: Connection, marks: Collection[HighWaterMark]) -> list[HighWaterMark]:
    """
    Return the high-water marks that the database lacks, or whose event or chain link it lacks; oldest first.

    Marks that were deleted as too old, or that belong to a known loss, are excluded.
    """
    if not marks:
        return []
    unknown = set(
        connection.execute(
            text("""
                SELECT named.mark_id
                FROM unnest(CAST(:ids AS uuid[]), CAST(:moments AS timestamptz[]), CAST(:events AS uuid[]),
                            CAST(:links AS bigint[]), CAST(:hashes AS bytea[]))
                    AS named(mark_id, at, event_id, link_id, link_hash)
                LEFT JOIN high_water_marks AS m ON m.mark_id = named.mark_id
                WHERE CASE WHEN m.mark_id IS NULL
                    THEN named.at >= coalesce((SELECT min(at) FROM high_water_marks), '-infinity')
                    ELSE m.forgotten_id IS NULL AND (
                        (named.event_id IS NOT NULL
                         AND NOT EXISTS (SELECT FROM events AS e WHERE e.event_id = named.event_id))
                        OR (named.link_hash IS NOT NULL
                            AND NOT EXISTS (SELECT FROM chain_links AS l
                                            WHERE (l.link_id, l.hash) = (named.link_id, named.link_hash))))
                    END
            """),
            _columns(list(marks)),
        ).scalars()
    )
    return sorted((mark for mark in marks if mark.mark_id in unknown), key=lambda mark: mark.at)


def find_newest(connection: Connection, *, before: datetime | None = None) -> HighWaterMark | None:
    """Return the newest high-water mark that is not part of a data loss, optionally `before` a time."""
    row = connection.execute(
        text("""
            SELECT mark_id, at, server_started_at, database_oid, system_identifier, timeline, lsn,
                   outbox_id, event_id, link_id, link_hash
            FROM high_water_marks
            WHERE forgotten_id IS NULL AND at < coalesce(CAST(:before AS timestamptz), 'infinity')
            ORDER BY at DESC LIMIT 1
        """),
        {"before": before},
    ).one_or_none()
    if row is None:
        return None
    return HighWaterMark(**row._asdict())


@dataclass(frozen=True, slots=True)
class LastCheckpoint:
    """The time of the newest mark, and the end of the outage that is recorded as starting there, if any."""

    now: datetime
    at: datetime
    is_of_this_server: bool
    outage_until: datetime | None


def find_last_checkpoint(connection: Connection) -> LastCheckpoint | None:
    """Return the newest mark, even one that was lost; marks written while the clock was ahead are ignored."""
    row = connection.execute(
        text("""
            SELECT statement_timestamp(), at,
                   server_started_at = pg_postmaster_start_time() AND database_oid = (
                       SELECT CAST(oid AS bigint) FROM pg_database WHERE datname = current_database()),
                   (SELECT ended_at FROM outages WHERE (shop_id, started_at) = (:all_shops, at))
            FROM high_water_marks WHERE at <= statement_timestamp() ORDER BY at DESC LIMIT 1
        """),
        {"all_shops": ALL_SHOPS},
    ).one_or_none()
    if row is None:
        return None
    now, at, is_of_this_server, outage_until = row
    return LastCheckpoint(now=now, at=at, is_of_this_server=is_of_this_server, outage_until=outage_until)


def adopt_marks(connection: Connection, marks: Sequence[HighWaterMark], forgotten_id: UUID) -> None:
    """Store missing high-water marks under a recorded data loss, so that it is detected only once."""
    _insert(connection, marks, forgotten_id=forgotten_id)


def _insert(
    connection: Connection,
    marks: Sequence[HighWaterMark],
    *,
    forgotten_id: UUID | None,
    processed_until: datetime | None = None,
) -> None:
    connection.execute(
        text("""
            INSERT INTO high_water_marks (mark_id, at, server_started_at, database_oid, system_identifier,
                                          timeline, lsn, outbox_id, event_id, link_id, link_hash,
                                          forgotten_id, processed_until)
            SELECT named.*, CAST(:forgotten AS uuid), CAST(:processed AS timestamptz)
            FROM unnest(CAST(:ids AS uuid[]), CAST(:moments AS timestamptz[]),
                        CAST(:started AS timestamptz[]), CAST(:oids AS bigint[]), CAST(:systems AS text[]),
                        CAST(:timelines AS bigint[]), CAST(:lsns AS text[]), CAST(:outbox AS bigint[]),
                        CAST(:events AS uuid[]), CAST(:links AS bigint[]), CAST(:hashes AS bytea[])) AS named
            ON CONFLICT (mark_id) DO UPDATE SET forgotten_id = excluded.forgotten_id
        """),
        {
            **_columns(marks),
            "started": array_of([mark.server_started_at for mark in marks]),
            "oids": array_of([mark.database_oid for mark in marks]),
            "systems": array_of([mark.system_identifier for mark in marks]),
            "timelines": array_of([mark.timeline for mark in marks]),
            "lsns": array_of([mark.lsn for mark in marks]),
            "outbox": array_of([mark.outbox_id for mark in marks]),
            "forgotten": forgotten_id,
            "processed": processed_until,
        },
    )


def _columns(marks: Sequence[HighWaterMark]) -> dict[str, Any]:
    return {
        "ids": array_of([mark.mark_id for mark in marks]),
        "moments": array_of([mark.at for mark in marks]),
        "events": array_of([mark.event_id for mark in marks]),
        "links": array_of([mark.link_id for mark in marks]),
        "hashes": array_of([mark.link_hash for mark in marks]),
    }
