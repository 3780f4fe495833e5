"""The to-do item for senders' keys that expire."""

from typing import Final

from holdfast.office.todo_list import TodoKind, cases_sql

_KEY_NOTICE: Final = "interval '30 days'"

EXPIRING_KEYS: Final = TodoKind(
    name="expiring_keys",
    rank=250,
    title="Replace expiring keys",
    problem="Messages are refused once their key has expired.",
    remedy="Add a new key with the same scopes, or revoke one that is no longer used.",
    # Each scope needs a successor that is valid by then. A bank's key has no scopes, hence the NULL.
    queries=[
        cases_sql(
            f"""sender_keys AS k WHERE k.revoked_at IS NULL
                AND k.not_after BETWEEN statement_timestamp() - interval '7 days'
                                    AND statement_timestamp() + {_KEY_NOTICE}
                AND EXISTS (
                    SELECT FROM unnest(array_append(k.scopes, NULL)) AS scope WHERE NOT EXISTS (
                        SELECT FROM sender_keys AS s
                        WHERE (s.sender_kind, s.sender_id) = (k.sender_kind, k.sender_id)
                          AND s.is_bearer = k.is_bearer AND (scope IS NULL OR scope = ANY(s.scopes))
                          AND s.revoked_at IS NULL AND coalesce(s.not_after > k.not_after, true)
                          AND s.not_before <= greatest(k.not_after, statement_timestamp())))""",
            f"greatest(k.not_after - {_KEY_NOTICE}, k.created_at)",
            "k.key_id",
            shop="CASE k.sender_kind WHEN 'shop' THEN k.sender_id END",
            detail="""CASE WHEN k.is_bearer THEN 'API key ' ELSE 'key ' END || k.key_id
                      || ' of ' || k.sender_kind || ' ' || k.sender_id
                      || CASE WHEN k.not_after > statement_timestamp() THEN ' expires' ELSE ' expired' END
                      || ' on ' || CAST(k.not_after AS date)""",
        )
    ],
)
