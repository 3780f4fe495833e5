"""Privileges in the bank connector's schema; `roles.py` grants them with all others."""

from typing import Final

# The connector has full access to its own schema; operators read it, and retry, cancel or resolve files.
DECIDED_ABOUT_FILES: Final = (
    "GRANT UPDATE (state) ON connector.received_files TO {role}",
    "GRANT UPDATE (lost_at, resolution) ON connector.payment_files TO {role}",
    "GRANT UPDATE (state, reason, changed_at) ON connector.transfers TO {role}",
    "GRANT INSERT (forgotten_id, lost_until, proof, listed) ON connector.loss_checks TO {role}",
)
# What `reconcile` and the exporter's to-do list read; nothing about payers or payees.
_FOR_VIEWERS: Final = {
    "calendars": "bank_id, holidays, every_business_day",
    "received_files": "file, state, sentence, received_at",
    "payment_files": (
        "message_id, currency, upload_stage, upload_problem, upload_changed_at, resolution, lost_at,"
        " account, execution_day"
    ),
    "transfers": "end_to_end_id, message_id, state, hold_reason, amount_minor, currency, changed_at",
}
CONNECTOR: Final = (
    "REVOKE ALL ON ALL TABLES IN SCHEMA connector FROM {operator}",
    "GRANT USAGE ON SCHEMA connector TO {bank}, {approvals}, {operator}, {viewer}, {payout}",
    "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA connector TO {bank}",
    "GRANT SELECT ON ALL TABLES IN SCHEMA connector TO {approvals}, {operator}",
    "GRANT SELECT (reach) ON connector.journal TO {payout}",
    *(statement.format(role="{approvals}") for statement in DECIDED_ABOUT_FILES),
    *(f"GRANT SELECT ({names}) ON connector.{table} TO {{viewer}}" for table, names in _FOR_VIEWERS.items()),
)

# The paragraph about this schema in docs/reference/database-roles.md.
ABOUT_CONNECTOR: Final = (
    "The schema `connector` is the bank connector's journal. `holdfast_bank` has all rights on its tables."
    " Operators can read them and record decisions about files. `holdfast_viewer` can read the state of files"
    " and payments, but no payer or payee. `holdfast_payout` can read which accounts the connector can pay."
    " No other role has access."
)
