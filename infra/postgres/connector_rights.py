"""Privileges in the bank connector's schema; `roles.py` grants them with all others."""

from typing import Final

# The connector has full access to its own schema; operators read it, and decide about files.
_DECIDED_ABOUT_FILES: Final = (
    "GRANT UPDATE (state, reads_anyway) ON connector.received_files TO {approvals}",
    "GRANT UPDATE (lost_at, resolution, is_resolved_in_out) ON connector.payment_files TO {approvals}",
    "GRANT UPDATE (checked_through_seq, renews_day) ON connector.payment_files TO {approvals}",
    "GRANT UPDATE (state, reason, is_cancelled, changed_at) ON connector.transfers TO {approvals}",
    "GRANT INSERT (message_id, end_to_end_ids, statement_line) ON connector.payment_decisions TO {approvals}",
    "GRANT UPDATE (reviewed_at) ON connector.payee_mismatches TO {approvals}",
    "GRANT INSERT (forgotten_id, lost_until, proof, listed) ON connector.loss_checks TO {approvals}",
    # A request only: whoever could write an answer could give an operator a forged payment file.
    (
        "GRANT INSERT (reply_key, operator, message_id, requested_at, epoch) ON connector.file_requests"
        " TO {approvals}"
    ),
    "GRANT INSERT (sha256, file, terms_digest, sealed) ON connector.added_files TO {approvals}",
    # A request only: whoever could write an answer could show an approver a false preview.
    (
        "GRANT INSERT (request_key, name, sealed, added_at, reply_key, asked_at) ON connector.previews"
        " TO {approvals}"
    ),
    "GRANT INSERT (reply_key, statement_line, asked_at) ON connector.payer_requests TO {approvals}",
)
# What `reconcile` and the exporter's to-do list read; nothing about payers or payees.
_FOR_VIEWERS: Final = {
    "calendars": "bank_id, holidays, every_business_day, by_hand",
    "received_files": "file, state, sentence, received_at",
    "payment_files": (
        "message_id, currency, upload_stage, upload_problem, upload_changed_at, resolution, lost_at,"
        " account, execution_day, out_name, handed_over_at, answered_at"
    ),
    "transfers": (
        "end_to_end_id, message_id, state, hold_reason, amount_minor, currency, changed_at, accepted_at"
    ),
    "payee_mismatches": "end_to_end_id, message_id, file, found_at, reviewed_at",
}
# Enough to see whether a debit fits a payment file, which the close of a day and the to-do list ask.
_FOR_DEBITS: Final = {
    "journal": "bank_id",
    "calendars": "bank_id, holidays, every_business_day",
    "statements": "account, statement_id, currency, last_day, read_at",
    "lines": (
        "statement_line, is_credit, kind, account, currency, amount_minor, booked_on, statement_id,"
        " end_to_end_id, named_file"
    ),
    "payment_files": (
        "message_id, account, currency, execution_day, stage, upload_stage, upload_step, out_name,"
        " answered_at"
    ),
    "transfers": "end_to_end_id, message_id, state, hold_reason, amount_minor, settled_line, is_cancelled",
}
# Enough to see, after a data loss, whether the connector has sent the payment of each debit.
_FOR_RECOVERY: Final = {
    "journal": "bank_id",
    "loss_checks": "check_id, forgotten_id, proof",
    "lines": "statement_line, is_credit, currency, amount_minor, booked_on, end_to_end_id",
    "payment_files": "message_id, stage, upload_stage, upload_step",
    "transfers": "end_to_end_id, message_id, state",
}
CONNECTOR: Final = (
    "REVOKE ALL ON ALL TABLES IN SCHEMA connector FROM {operator}",
    "GRANT USAGE ON SCHEMA connector TO {bank}, {approvals}, {operator}, {viewer}, {payout}, {relay}",
    "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA connector TO {bank}",
    "GRANT SELECT ON ALL TABLES IN SCHEMA connector TO {approvals}, {operator}",
    # Entries reach an operator only through `approvals`, which logs each look.
    "REVOKE SELECT ON connector.previews, connector.payer_requests FROM {operator}",
    "GRANT EXECUTE ON FUNCTION note_file_taken TO {bank}",
    "GRANT EXECUTE ON FUNCTION pause_for_debit TO {bank}",
    # Enough to see that operators have assigned a debit, which then pays no provider's settlement.
    "GRANT USAGE ON SCHEMA connector TO {bank_events}",
    "GRANT SELECT (statement_line) ON connector.payment_decisions, connector.lines TO {bank_events}",
    "GRANT SELECT (reach) ON connector.journal TO {payout}",
    "GRANT SELECT (end_to_end_id, state, is_cancelled) ON connector.transfers TO {payout}",
    *_DECIDED_ABOUT_FILES,
    *(f"GRANT SELECT ({names}) ON connector.{table} TO {{viewer}}" for table, names in _FOR_VIEWERS.items()),
    *(
        f"GRANT SELECT ({names}) ON connector.{table} TO {{relay}}, {{viewer}}"
        for table, names in _FOR_DEBITS.items()
    ),
    *(
        f"GRANT SELECT ({names}) ON connector.{table} TO {{payout}}, {{viewer}}"
        for table, names in _FOR_RECOVERY.items()
    ),
)

# The section about this schema in docs/reference/database-roles.md.
ABOUT_CONNECTOR: Final = (
    "Only these roles have access to the schema `connector`, the bank connector's journal.\n\n"
    "- bank has all rights. It logs each exported payment file under the requesting operator with"
    " `note_file_taken`. With `pause_for_debit` it can pause all payouts, but not resume them.\n"
    "- Operators read the tables, and record decisions about files.\n"
    "- approvals inserts requests for manual banking, an upload's dry run or a payer's name. Only bank writes"
    " the answers. Those for manual banking are encrypted to a key in the requester's memory, and operators"
    " cannot read the others.\n"
    "- payout reads which accounts the connector can pay, which payments have left or are cancelled, and the"
    " amounts of statement entries.\n"
    "- relay and viewer read the amounts of statement entries and payments. viewer also reads the state of"
    " files and payments, but no payer or payee.\n"
    "- bank_events reads the ids of statement entries."
)
