"""
The safeguard log: every change to keys, limits, operators and the other controls on money movements.

A trigger on each table writes the old and new row to `safeguard_changes`, with the operator action of the
same transaction, and the relay adds the entry to the hash chain. A change with the trigger disabled leaves a
row that differs from its last entry. A change with the trigger enabled leaves an entry without an action.

When you change the code:

- A new command calls `context.record` in the transaction that makes the change.
- A new column needs nothing if it is nullable or has a constant default. A secret or a counter goes into
  `ignored` and into the trigger's arguments.
- If a worker writes one of the tables, describe that change in `routine`.
- A new table goes into `SAFEGUARDS`, with a trigger and baseline as in `*_safeguard_baseline.py`. Otherwise
  list it in the docstring of `accounting/audit/__init__.py`.
- A command for the database owner has no operator's login. List its actions in `UNAUTHENTICATED_ACTIONS`.
- A migration that changes rows inserts an operator action in the same transaction. List the action with its
  tables in `UNAUTHENTICATED_ACTIONS`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from sqlalchemy import Column, Connection, DefaultClause, TextClause, text

from infra.postgres.tables import metadata

ACCEPTED: Final = "safeguard_accepted"
MIGRATED: Final = "database_migrated"
# The evidence of a resolution that the payout worker takes over from the bank connector.
CANCELLED_IN_FILE: Final = "operators cancelled it in its payment file"


@dataclass(frozen=True, slots=True)
class Safeguard:
    """
    How one table is logged.

    `ignored` are secrets and counters, as in the arguments of the table's trigger. `routine` is SQL on a log
    entry (`before`, `after`, `database_login`) that is true for changes which need no operator action.
    """

    ignored: tuple[str, ...] = ()
    routine: str = "false"


def _array(names: Iterable[str]) -> str:
    return f"CAST('{{{','.join(names)}}}' AS text[])"


def _only_changed(*columns: str) -> str:
    return f"before - {_array(columns)} = after - {_array(columns)}"


SAFEGUARDS: Final[Mapping[str, Safeguard]] = {
    "deployment": Safeguard(ignored=("oldest_code",)),
    "operators": Safeguard(),
    # Operators submit and approve by their own logins; the request itself never changes.
    "proposals": Safeguard(
        ignored=("sealed", "printed", "complained"),
        routine="""
            CASE WHEN before IS NULL
                 THEN after ->> 'state' = 'given' AND after ->> 'proposed_login' = database_login
                 ELSE (before -> 'command', before -> 'content', before -> 'proposed_login')
                      = (after -> 'command', after -> 'content', after -> 'proposed_login')
                      AND (after ->> 'state' <> 'approved' OR after ->> 'decided_login' = database_login)
            END""",
    ),
    "bounds": Safeguard(),
    "bound_uses": Safeguard(),
    "shops": Safeguard(),
    "exposure_bounds": Safeguard(),
    # No row means 0, so setting a first tolerance of 0 records no action.
    "shop_tolerances": Safeguard(routine="before IS NULL AND after ->> 'tolerance_minor' = '0'"),
    "shop_cost_limits": Safeguard(),
    "reference_prefixes": Safeguard(),
    "collection_accounts": Safeguard(),
    "providers": Safeguard(),
    "webhook_endpoints": Safeguard(),
    "banks": Safeguard(),
    "bank_accounts": Safeguard(),
    # A statement has no posting and no event that would show its deletion.
    "bank_statements": Safeguard(ignored=("closed_at",), routine="before IS NULL"),
    "sender_keys": Safeguard(ignored=("secret_encrypted",)),
    "holdfast_keys": Safeguard(ignored=("private_encrypted",)),
    # Sellers enrol and change their passwords, which ends a reset. Only a reset ends an erasure.
    # They replace a passkey with a newer one, and remove it only by using a reset.
    "sellers": Safeguard(
        ignored=(
            "password_hash",
            "password_witness",
            "failed_attempts",
            "locked_until",
            "locked_by_failures",
            "passkey_id",
            "passkey_host",
            "passkey_encrypted",
        ),
        routine=f"""
            before IS NULL
            OR {_only_changed("password_changed_at", "password_reset_until", "erased_at", "passkey_set_at")}
               AND after ->> 'password_reset_until' IS NULL AND after ->> 'erased_at' IS NULL
               AND (before ->> 'erased_at' IS NULL OR before ->> 'password_reset_until' IS NOT NULL)
               AND (before ->> 'passkey_set_at' IS NULL
                    OR CAST(after ->> 'passkey_set_at' AS timestamptz)
                       >= CAST(before ->> 'passkey_set_at' AS timestamptz)
                    OR after ->> 'passkey_set_at' IS NULL AND before ->> 'password_reset_until' IS NOT NULL
                       AND after -> 'password_changed_at' <> before -> 'password_changed_at')""",
    ),
    # Sellers add destinations and fill empty columns; a value once set stays. Operators manage shops'
    # destinations, and those that they register for sellers.
    "destinations": Safeguard(
        ignored=("details_encrypted", "masked"),
        routine="""
            after ->> 'seller_id' <> ''
            AND CASE WHEN before IS NULL THEN after ->> 'is_by_operators' IS DISTINCT FROM 'true'
                     ELSE after @> jsonb_strip_nulls(before) END""",
    ),
    "seller_freezes": Safeguard(),
    # The payout worker adds the verdicts that arrive as events.
    "seller_verdicts": Safeguard(routine="before IS NULL AND after ->> 'event_id' IS NOT NULL"),
    "password_resets": Safeguard(),
    "withdrawal_limits": Safeguard(),
    "withdrawal_terms": Safeguard(),
    "withdrawal_reviews": Safeguard(),
    "transfer_reviews": Safeguard(),
    "shop_payouts": Safeguard(),
    "seller_payouts": Safeguard(),
    # Workers pause payouts for a payment that may be wrong, and the relay when money is missing.
    "payout_pauses": Safeguard(routine="before IS NULL AND after ->> 'paused_by' = 'holdfast'"),
    "shortfall_pauses": Safeguard(routine="before IS NULL AND after ->> 'paused_by' = 'holdfast'"),
    # The relay pauses releases for a data loss or an expired key. A data loss extends an open pause.
    "release_pauses": Safeguard(
        routine=f"""CASE
            WHEN before IS NULL THEN after ->> 'paused_by' = 'holdfast'
            ELSE after ->> 'data_loss_at' IS NOT NULL AND {_only_changed("data_loss_at")} END"""
    ),
    # The payout worker records operators' cancellation at the connector when the bank pays all the same.
    "ended_instructions": Safeguard(
        ignored=("asked_at",),
        routine=f"""before IS NULL AND after ->> 'verdict' = 'not_made'
                    AND after ->> 'evidence' = '{CANCELLED_IN_FILE}'""",
    ),
    # Workers detect and replay a data loss, and end it only after a complete replay.
    "forgotten": Safeguard(
        routine="after IS NOT NULL AND (after ->> 'state' <> 'ended' OR before ->> 'state' = 'replayed')"
    ),
}

# Actions that need no operator's login, and the only tables whose changes each of them explains.
UNAUTHENTICATED_ACTIONS: Final[Mapping[str, tuple[str, ...]]] = {
    MIGRATED: ("bounds", "deployment", "holdfast_keys", "operators", "proposals"),
    "operator_added": ("deployment", "operators"),
    "forgetting_ended": ("forgotten",),
    "data_loss_declared": ("forgotten",),
    "audited_in_full": (),
    "connector_retired": (),
    "ledger_resealed": (),
    "replay_asked_for": (),
    "replay_given_up": (),
    "retention_applied": (),
    "statements_republished": (),
}


def _logged_columns(table: str) -> list[Column[Any]]:
    return [
        column for column in metadata.tables[table].columns if column.name not in SAFEGUARDS[table].ignored
    ]


def _value_when_added(column: Column[Any]) -> str:
    """SQL for the value that existing rows got when the column was added: its constant default, or null."""
    default = column.server_default.arg if isinstance(column.server_default, DefaultClause) else None
    if isinstance(default, str):
        return f"CAST('{default}' AS {column.type})"
    return f"CAST({default.text} AS {column.type})" if isinstance(default, TextClause) else "NULL"


def _present_rows(table: str) -> str:
    key = ", ".join(f"to_jsonb({column.name}) #>> '{{}}'" for column in metadata.tables[table].primary_key)
    image = ", ".join(f"'{column.name}', {column.name}" for column in _logged_columns(table))
    return f"SELECT '{table}', ARRAY[{key}], jsonb_build_object({image}) FROM {table}"


def _defaults(table: str) -> str:
    pairs = ", ".join(f"'{column.name}', {_value_when_added(column)}" for column in _logged_columns(table))
    return f"('{table}', jsonb_build_object({pairs}))"


_PRESENT: Final = (
    f"({' UNION ALL '.join(map(_present_rows, SAFEGUARDS))}) AS present(table_name, row_key, image)"
)
# A table or column that only a later release knows is not compared.
_KNOWN: Final = f"(VALUES {', '.join(map(_defaults, SAFEGUARDS))}) AS known(table_name, defaults)"
_NAME: Final = "table_name || '/' || array_to_string(row_key, '/')"


def _difference(old: str, new: str) -> str:
    """SQL that describes how two images of a row differ; null if they do not."""
    return f"""
        CASE WHEN {old} IS NOT DISTINCT FROM {new} THEN NULL
             WHEN {old} IS NULL THEN 'inserted'
             WHEN {new} IS NULL THEN 'deleted'
             ELSE (SELECT string_agg(key, ', ' ORDER BY key) || ' changed' FROM jsonb_each(defaults)
                   WHERE coalesce({old} -> key, value) <> coalesce({new} -> key, value))
        END"""


ROWS_MATCH_THE_LOG: Final = f"""
    SELECT name || ': ' || difference AS example, difference IS NOT NULL AS broken, name
    FROM (
        SELECT {_NAME} AS name, {_difference("last.after", "present.image")} AS difference
        FROM {_PRESENT}
        FULL JOIN (
            SELECT DISTINCT ON (table_name, row_key) table_name, row_key, after FROM safeguard_changes
            ORDER BY table_name, row_key, change_id DESC
        ) AS last USING (table_name, row_key)
        JOIN {_KNOWN} USING (table_name)
    ) AS compared
"""

_ROUTINES: Final = " ".join(
    f"WHEN '{table}' THEN {safeguard.routine}" for table, safeguard in SAFEGUARDS.items()
)
IS_ROUTINE: Final = f"coalesce(CASE table_name {_ROUTINES} END, false)"
_ACTION_EXPLAINS: Final = " ".join(
    f"WHEN '{action}' THEN table_name = ANY({_array(tables)})"
    for action, tables in UNAUTHENTICATED_ACTIONS.items()
)

# An entry must start from the previous one; otherwise a later command would hide an unlogged change. Until
# operators are identified by login, a row that was added with SQL may be changed with SQL. That moment is
# read from the log, so moving `deployment.proven_since` has no effect on it.
CHANGES_HAVE_ACTIONS: Final = f"""
    SELECT name || ': ' || coalesce(unlogged || ' before change ' || change_id,
                                    difference || ' by ' || database_login || ' in change ' || change_id)
               AS example,
           unlogged IS NOT NULL OR (difference IS NOT NULL AND needs_action AND NOT is_explained) AS broken,
           name
    FROM (
        SELECT {_NAME} AS name, change_id, database_login,
               {_difference("previous", "before")} AS unlogged,
               {_difference("before", "after")} AS difference,
               is_managed OR change_id >= coalesce(
                   (SELECT min(change_id) FROM safeguard_changes
                    WHERE table_name = 'deployment' AND after ->> 'proven_since' IS NOT NULL),
                   change_id + 1) AS needs_action,
               {IS_ROUTINE} OR CASE action {_ACTION_EXPLAINS} ELSE action IS NOT NULL END AS is_explained
        FROM (
            SELECT c.*, a.action, lag(c.after) OVER history AS previous,
                   bool_or(c.change_id < 0 OR c.action_id IS NOT NULL) OVER history AS is_managed,
                   max(c.change_id) FILTER (WHERE a.action = '{ACCEPTED}')
                       OVER (PARTITION BY c.table_name, c.row_key) AS accepted_id
            FROM safeguard_changes AS c LEFT JOIN operator_actions AS a ON a.action_id = c.action_id
            WINDOW history AS (PARTITION BY c.table_name, c.row_key ORDER BY c.change_id)
        ) AS entry
        JOIN {_KNOWN} USING (table_name)
        WHERE change_id > coalesce(accepted_id, 0)
    ) AS compared
"""

# The entries as rows of the hash chain; an entry's number is zero-padded to a UUID.
ENTRIES: Final = f"""(
    SELECT CAST(lpad(to_hex(change_id), 32, '0') AS uuid) AS row_id, xact, {_NAME} AS name, change_id,
           sha256(convert_to(CAST(json_build_array(
               'safeguard', change_id, extract(epoch FROM changed_at), table_name, row_key,
               CAST(before AS text), CAST(after AS text), database_login, action_id) AS text), 'UTF8'))
               AS row_hash
    FROM safeguard_changes
)"""

# Insertions are not checked while the relay has yet to search by id, as after the upgrade or a restore.
LOG_IS_CHAINED: Final = f"""
    SELECT CASE WHEN entry.row_id IS NULL
                THEN 'change '
                     || CAST(CAST('x' || right(replace(CAST(member.row_id AS text), '-', ''), 16) AS bit(64))
                             AS bigint) || ' of link ' || link_id || ' was deleted'
                ELSE 'change ' || change_id || ' of ' || name
                     || CASE WHEN member.row_id IS NULL THEN ' was inserted' ELSE ' was edited' END
           END AS example,
           CASE WHEN member.row_id IS NOT NULL THEN member.row_hash IS DISTINCT FROM entry.row_hash
                ELSE safeguards_below <= pg_snapshot_xmin(pg_current_snapshot()) AND (
                    coalesce(xact < safeguards_below, true)
                    OR (xact >= pg_snapshot_xmax(pg_current_snapshot())
                        AND xact IS DISTINCT FROM pg_current_xact_id_if_assigned()))
           END AS broken
    FROM (
        SELECT link_id, one.row_id, one.row_hash
        FROM chain_links CROSS JOIN LATERAL unnest(posting_ids, row_hashes) AS one(row_id, row_hash)
        WHERE subject = 'safeguards'
    ) AS member
    FULL JOIN {ENTRIES} AS entry ON entry.row_id = member.row_id
    CROSS JOIN chain_progress
    UNION ALL
    -- Without that row, no check of the hash chain can tell what should be in it.
    SELECT 'the row of chain_progress was deleted', NOT EXISTS (SELECT FROM chain_progress)
"""


def has_changed_safeguards(connection: Connection) -> bool:
    """Return whether the caller's transaction has changed a safeguard table."""
    return bool(
        connection.execute(
            text(
                "SELECT EXISTS (SELECT FROM safeguard_changes WHERE xact = pg_current_xact_id_if_assigned())"
            )
        ).scalar_one()
    )


def find_violations(connection: Connection, name: str) -> list[str]:
    """Return what the audit reports about one row, named like `shops/acme`."""
    return list(
        connection.scalars(
            text(f"""
                SELECT example FROM (({ROWS_MATCH_THE_LOG}) UNION ALL ({CHANGES_HAVE_ACTIONS})) AS checked
                WHERE name = :name AND broken
            """),
            {"name": name},
        )
    )


def accept_row(connection: Connection, name: str) -> dict[str, object] | None:
    """
    Log a row's present values as its new baseline and return them; None if the row was deleted.

    The entry counts only if the caller records the action `ACCEPTED` in the same transaction.
    """
    return connection.scalars(
        text(f"""
            INSERT INTO safeguard_changes (table_name, row_key, after)
            SELECT table_name, row_key, image FROM {_PRESENT}
            FULL JOIN (SELECT DISTINCT table_name, row_key FROM safeguard_changes) AS logged
                USING (table_name, row_key)
            WHERE {_NAME} = :name
            RETURNING after
        """),
        {"name": name},
    ).first()
