"""The kinds of operator actions on banks' accounts and files."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind
from workers.banking import account_store

BANK_ACCOUNT_ADDED: Final = ActionKind(
    "bank_account_added", SubjectKind.BANK, "bank account added", amounts=("opening",)
)
BANK_ACCOUNT_ENDED: Final = ActionKind("bank_account_ended", SubjectKind.BANK, "bank account ended")
BANK_ACCOUNT_PAYS_OUT: Final = ActionKind("bank_account_pays_out", SubjectKind.BANK, "bank account pays out")
BANK_ACCOUNT_RECEIVES: Final = ActionKind("bank_account_receives", SubjectKind.BANK, "bank account receives")
CASH_ASSIGNED: Final = ActionKind("cash_assigned", SubjectKind.BANK, "cash assigned", amounts=("amount",))
QUIET_DAYS_CONFIRMED: Final = ActionKind(
    account_store.QUIET_DAYS_CONFIRMED, SubjectKind.BANK, "quiet days confirmed"
)
CONNECTOR_RETIRED: Final = ActionKind("connector_retired", SubjectKind.BANK, "connector retired")
STATEMENTS_REPUBLISHED: Final = ActionKind(
    "statements_republished", SubjectKind.INSTALLATION, "statements republished"
)

BANK_FILES_ADDED: Final = ActionKind(
    "bank_files_added", SubjectKind.BANK_FILE, "bank files added", unlisted=("preview",)
)
BANK_FILE_RETRIED: Final = ActionKind("bank_file_retried", SubjectKind.BANK_FILE, "bank file retried")
BANK_FILE_DISMISSED: Final = ActionKind("bank_file_dismissed", SubjectKind.BANK_FILE, "bank file dismissed")
BANK_FILE_READ_ANYWAY: Final = ActionKind(
    "bank_file_read_anyway", SubjectKind.BANK_FILE, "bank file read anyway"
)
PAYER_VIEWED: Final = ActionKind("payer_viewed", SubjectKind.ENTRY, "payer viewed")

PAYMENTS_REQUESTED: Final = ActionKind("payments_requested", SubjectKind.INSTALLATION, "payments requested")
BANK_FILE_TAKEN: Final = ActionKind(
    "bank_file_taken", SubjectKind.BANK_FILE, "bank file taken", amounts=("amount",)
)
BANK_FILE_PAYEES_SHOWN: Final = ActionKind(
    "bank_file_payees_shown", SubjectKind.BANK_FILE, "bank file payees shown"
)
BANK_PAYEES_REVIEWED: Final = ActionKind(
    "bank_payees_reviewed", SubjectKind.BANK_FILE, "bank payees reviewed"
)
BANK_PAYMENTS_CANCELLED: Final = ActionKind(
    "bank_payments_cancelled", SubjectKind.BANK_FILE, "bank payments cancelled"
)
BANK_FILE_RESOLVED: Final = ActionKind(
    "bank_file_resolved", SubjectKind.BANK_FILE, "bank file resolved", amounts=("amount",)
)
BANK_FILE_DISCARDED: Final = ActionKind(
    "bank_file_discarded", SubjectKind.BANK_FILE, "bank file discarded", amounts=("amount",)
)
BANK_FILES_LOST: Final = ActionKind("bank_files_lost", SubjectKind.BANK_FILE, "bank files lost")
BANK_LIST_CONFIRMED: Final = ActionKind(
    "bank_list_confirmed", SubjectKind.INSTALLATION, "bank's list of payment files confirmed"
)
DEBIT_ASSIGNED: Final = ActionKind("debit_assigned", SubjectKind.ENTRY, "debit assigned", amounts=("amount",))
