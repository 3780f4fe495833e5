"""Gives a connector three years of finished files: journal rows, and their names in `kept` and `done`."""

import secrets

from sqlalchemy import Engine, text

from banks.iso20022.profile import Profile
from infra.crypto.encryption import Vault

_ROWS = {
    """payment_files (message_id, account, currency, instant, execution_day, stage, folder, created_at,
                      handed_over_at, upload_stage)""": (
        "id, :account, 'EUR', false, day, 'handed_over', :folder, at, at, 'submitted'"
    ),
    "transfers (end_to_end_id, amount_minor, currency, account, instant, message_id, state, settled_line)": (
        "id, 100, 'EUR', :account, false, id, 'settled', id"
    ),
    "received_files (file, sha256, state, received_at)": "file, id, 'read', at",
    """statements (account, statement_id, page, first_day, last_day, currency, net_minor, entries, file,
                   read_at, told_at)""": ":account, id, 1, day, day, 'EUR', 100, 1, file, at, at",
    """extracts (file, position, account, statement_id, page, first_day, last_day, days, entries, lines,
                 is_bookable)""": "file, 0, :account, id, 1, day, day, ARRAY[day], '[]', '[]', true",
    """lines (statement_line, is_credit, account, statement_id, booked_on, amount_minor, currency, kind, data,
              payer, file, told_at)""": (
        "id, true, :account, id, day, 100, 'EUR', 'payment', '{}', :payer, file, at"
    ),
    "breakdowns (id, content, account, message_id, entry, read_at)": "id, id, :account, id, :payer, at",
    "settlement_parts (event_id, file, data, read_at, published_at)": "id, id, '{}', at, at",
}


def add_old_bank_files(engine: Engine, profile: Profile, vault: Vault, count: int) -> None:
    """Add `count` empty payment files and as many statements, to a connector that has run and is stopped."""
    kept = profile.folders.kept
    prefix = f"OLD-{secrets.token_hex(4)}-"
    values = {
        "account": profile.accounts[0].id,
        "folder": (kept / ".id").read_text(),
        "payer": vault.encrypt(b"[]", "old"),
    }
    old = f"""
        SELECT '{prefix}' || n AS id, '{prefix}' || n || '.in' AS file, at, CAST(at AS date) AS day
        FROM generate_series(1, {count}) AS n,
        LATERAL (SELECT now() - interval '1 day' * (90 + 1095.0 * ({count} - n) / {count}) AS at) AS t"""
    with engine.begin() as connection:
        for table, row in _ROWS.items():
            connection.execute(
                text(f"INSERT INTO connector.{table} SELECT {row} FROM ({old}) AS old"), values
            )
            connection.execute(text(f"ANALYZE connector.{table.split()[0]}"))
    for name in (f"{prefix}{number + 1}" for number in range(count)):
        for path in (kept / f"{name}.xml", kept / f"{name}.upload", profile.folders.done / f"{name}.in"):
            path.touch()
