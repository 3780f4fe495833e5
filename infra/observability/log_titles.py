"""
Plain titles for the log events whose names are hard to read.

Event names never change, because operators filter on them. Give a new event a clear name instead of a title.
"""

from collections.abc import Mapping
from typing import Final

TITLES: Final[Mapping[str, str]] = {
    "bank_away": "The bank is unreachable",
    "bank_back": "The bank is reachable again",
    "bank_contradicts_itself": "The bank changed a transfer's final status",
    "bank_forgot_refund": "The bank no longer knows a refund that it accepted",
    "bank_forgot_transfer": "The bank no longer knows a transfer that it accepted",
    "bank_line_fits_no_instruction": "A statement entry matches no transfer",
    "bank_names_other_money": "The bank reported a different amount or currency",
    "bank_says_otherwise_than_people": "The bank contradicted a manual resolution",
    "bank_took_back_unknown_credit": "A bank debit matches no credit",
    "books_not_read": "The ledger cannot be read for metrics",
    "books_read_again": "The ledger can be read for metrics again",
    "charged_back_money_claimed": "Clawbacks were booked for a chargeback",
    "claims_returned": "Clawbacks were reversed",
    "database_forgot": "Data loss was detected in the database",
    "exchange_takes_again": "An exchange accepts messages again",
    "holds_await_room": "Releases wait at the shop's exposure limit",
    "instruction_failed": "An operator's request failed",
    "mark_unreadable": "A high-water mark is unreadable",
    "marks_kept_again": "The broker's high-water marks are available again",
    "marks_lost": "The broker has lost its high-water marks",
    "marks_unavailable": "The broker's high-water marks are unavailable",
    "outbox_note_lost": "Published outbox rows were not marked and will be published again",
    "outbox_row_unsayable": "An outbox row cannot be encoded as a message",
    "payment_file_handed_over": "A payment file was submitted to the bank",
    "payouts_go_on": "Payouts resumed after a data loss",
    "queue_goes_on": "A queue is no longer blocked",
    "refund_lacks_a_part": "A settled refund is incomplete and must be retried",
    "replay_has_nothing_kept": "The replay stream has no messages",
    "replay_not_taken_in": "Replayed events were not processed",
    "returns_read_anew": "The cursor in the bank's returns failed its check and was reset",
    "sealed_message_not_proven": "A message with a sealed password cannot be verified",
    "sqlstate_unplaced": "PostgreSQL reported an unknown SQLSTATE",
    "swept": "The overdue scan requeued stuck work",
}
