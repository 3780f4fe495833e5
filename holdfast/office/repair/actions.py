"""The kinds of operator actions on recovery and the quarantine."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind
from accounting.journal.safeguard_log import MIGRATED

DATABASE_MIGRATED: Final = ActionKind(MIGRATED, SubjectKind.INSTALLATION, "database migrated")
REPLAY_REQUESTED: Final = ActionKind("replay_asked_for", SubjectKind.INSTALLATION, "replay requested")
REPLAY_ABANDONED: Final = ActionKind("replay_given_up", SubjectKind.INSTALLATION, "replay abandoned")
DATA_LOSS_DECLARED: Final = ActionKind("data_loss_declared", SubjectKind.INSTALLATION, "data loss declared")
DATA_LOSS_RESOLVED: Final = ActionKind("forgetting_ended", SubjectKind.INSTALLATION, "data loss resolved")
SUBTOTALS_REBUILT: Final = ActionKind("ledger_resealed", SubjectKind.INSTALLATION, "subtotals rebuilt")
PAYOUT_IMPORTED: Final = ActionKind(
    "payout_adopted",
    SubjectKind.WITHDRAWAL,
    "payout imported",
    amounts=("amount", "owed"),
    internal_ids=("payout_id",),
)
REFUND_IMPORTED: Final = ActionKind(
    "refund_adopted",
    SubjectKind.ORDER,
    "refund imported",
    amounts=("amount", "parts", "named_fees"),
    internal_ids=("refund_key",),
)

MESSAGE_REPLAYED: Final = ActionKind("message_replayed", SubjectKind.MESSAGE, "message replayed")
MESSAGE_DISCARDED: Final = ActionKind("message_discarded", SubjectKind.MESSAGE, "message discarded")
