"""
Compares the account that a payment's debit names with the one in its payment file.

This includes a camt.054 that follows the statement. Another account raises a to-do item, and pauses payouts
if both are valid IBANs. No account, or the same one masked or in its domestic form, does neither.
"""

import json
from collections import defaultdict
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

import structlog
from sqlalchemy import Connection, text

from banks.ibans import is_iban, is_other_account
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.pain001 import read_payment_file
from banks.iso20022.transport.kept_files import payment_file_path
from infra.postgres.lookups import lookup_sql

log = structlog.get_logger(__name__)

_CACHED_FILES = 8
_FILES = lookup_sql(
    "connector.transfers", "end_to_end_id, message_id", {"end_to_end_id": "CAST(:ids AS text[])"}
)

# A statement may show the IBAN of which a notification had only a part. A finished review stands.
_RECORD = """
    INSERT INTO connector.payee_mismatches AS stored (end_to_end_id, message_id, file, is_other_iban)
    SELECT end_to_end_id, message_id, file, is_other_iban
    FROM json_populate_recordset(NULL::connector.payee_mismatches, CAST(:rows AS json))
    ON CONFLICT (end_to_end_id) DO UPDATE SET is_other_iban = true, file = excluded.file
    WHERE excluded.is_other_iban AND NOT stored.is_other_iban AND stored.reviewed_at IS NULL
    RETURNING end_to_end_id
"""


def find_mismatches(connection: Connection, file: str) -> list[str]:
    """Return the payments whose debit in this incoming file names another account."""
    query = text("SELECT end_to_end_id FROM connector.payee_mismatches WHERE file = :file ORDER BY 1")
    return [*connection.scalars(query, {"file": file})]


class PayeeChecker:
    """Records the debits of one incoming file that went to another account than the connector has sent."""

    def __init__(self, kept: Path, file: str) -> None:
        self._kept = kept
        self._file = file
        # A payment file's debits come in many batches of entries.
        self._sent_accounts = lru_cache(maxsize=_CACHED_FILES)(self._read_sent_accounts)

    def check(self, connection: Connection, debited_accounts: Mapping[str, str]) -> None:
        """Compare the payees' accounts that debits name, given by end-to-end id."""
        by_file: dict[str, list[str]] = defaultdict(list)
        for row in connection.execute(text(_FILES), {"ids": [*debited_accounts]}):
            by_file[row.message_id].append(row.end_to_end_id)
        mismatches = []
        for message_id, end_to_end_ids in by_file.items():
            sent_accounts = self._sent_accounts(message_id)
            for end_to_end_id in end_to_end_ids:
                debited = debited_accounts[end_to_end_id]
                sent = sent_accounts.get(end_to_end_id, "")
                if is_other_account(debited, sent):
                    mismatches.append(
                        {
                            "end_to_end_id": end_to_end_id,
                            "message_id": message_id,
                            "file": self._file,
                            "is_other_iban": is_iban(debited) and is_iban(sent),
                        }
                    )
        if not mismatches:
            return
        for end_to_end_id in connection.scalars(text(_RECORD), {"rows": json.dumps(mismatches)}):
            log.error("debit_names_another_account", end_to_end_id=end_to_end_id, file=self._file)

    def _read_sent_accounts(self, message_id: str) -> dict[str, str]:
        try:
            payments = read_payment_file(payment_file_path(self._kept, message_id)).payments
        except FileNotFoundError, Unreadable:
            # Operators have declared it lost. The debit settles its payment all the same.
            return {}
        return {payment.end_to_end_id: payment.payee_account for payment in payments}
