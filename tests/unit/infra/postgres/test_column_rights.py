"""Rights on columns name real columns, and a new column of a signed row is writable by no worker."""

from infra.postgres.least_rights import HOLD_TERMS, KINDS, LOWERED_ALONE, NARROWED
from infra.postgres.roles import COLUMNS, GRANTS, rights_of
from infra.postgres.tables import metadata
from workers.payment.orders.store import ORDER_COLUMNS

KNOWN_COLUMNS = {
    **{name: table.columns.keys() for name, table in metadata.tables.items()},
    # Two views, which the metadata does not describe.
    **dict.fromkeys(("sealing_keys", "signing_keys"), ("kid", "not_after", "encrypted_under")),
}
# UPDATE rights on the whole of a table with signed content. This list may only shrink.
WHOLE_TABLE_UPDATES = {
    "bank_events": {"bank_statements"},
    "query": {"inbox"},
    "approvals": {
        "inbox",
        "payments",
        "holds",
        "disputes",
        "refunds",
        "withdrawals",
        "bank_credits",
        "bank_debits",
    },
}


def listed_columns():
    """Yield where each list of columns is declared, its table and its columns."""
    for process, tables in NARROWED.items():
        for table, letters in tables.items():
            for letter, columns in letters.items():
                yield f"NARROWED[{process}][{table}][{letter}]", table, columns
    for process, tables in COLUMNS.items():
        for table, columns in tables.items():
            yield f"COLUMNS[{process}][{table}]", table, columns
    for table, columns in LOWERED_ALONE.items():
        yield f"LOWERED_ALONE[{table}]", table, columns
    for table, (column, _) in KINDS.items():
        yield f"KINDS[{table}]", table, (column,)
    yield "HOLD_TERMS", "holds", HOLD_TERMS


def test_every_listed_column_exists():
    unknown = [
        f"{place}: {column}"
        for place, table, columns in listed_columns()
        for column in columns
        if column not in KNOWN_COLUMNS.get(table, ())
    ]
    assert unknown == []


def test_column_level_grants_name_existing_roles_tables_and_privileges():
    """A misspelt entry would be ignored, and the role would keep its privilege on the whole table."""
    assert {*NARROWED, *COLUMNS} <= set(GRANTS)
    for process, tables in NARROWED.items():
        assert set(tables) <= set(KNOWN_COLUMNS), process
        assert {letter for letters in tables.values() for letter in letters} <= set("riu"), process


def test_updates_of_tables_with_signed_rows_are_granted_per_column_unless_exempted():
    signed = {"holds", *(name for name, table in metadata.tables.items() if "content_hash" in table.c)}
    whole = {
        process: {
            table
            for table, letters in rights_of(process).items()
            if table in signed and letters.get("u", ()) is None
        }
        for process in GRANTS
    }
    assert {process: tables for process, tables in whole.items() if tables} == WHOLE_TABLE_UPDATES


def test_no_worker_may_update_an_order_field():
    updated = {column for tables in NARROWED.values() for column in tables.get("payments", {}).get("u", ())}
    assert updated & {*ORDER_COLUMNS.values(), "protection_days", "event_id", "content_hash"} == set()


def test_each_hold_column_is_an_immutable_term_or_updatable_by_escrow():
    """`HOLD_TERMS` lists the immutable columns of a hold, so a column omitted from it is not protected."""
    updated = NARROWED["escrow"]["holds"]["u"]
    assert sorted((*HOLD_TERMS, *updated)) == sorted(KNOWN_COLUMNS["holds"])
