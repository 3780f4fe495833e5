"""The kinds of operator actions on the books."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind

AUDITED_IN_FULL: Final = ActionKind("audited_in_full", SubjectKind.INSTALLATION, "audited in full")
EVIDENCE_SIGNED: Final = ActionKind("evidence_signed", SubjectKind.INSTALLATION, "evidence signed")
RETENTION_APPLIED: Final = ActionKind("retention_applied", SubjectKind.INSTALLATION, "retention applied")
