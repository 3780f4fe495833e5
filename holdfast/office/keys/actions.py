"""The kinds of operator actions on Holdfast's own keys."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind

OWN_KEY_ROTATED: Final = ActionKind("own_key_rotated", SubjectKind.INSTALLATION, "Holdfast's key rotated")
REENCRYPTED: Final = ActionKind("reencrypted", SubjectKind.INSTALLATION, "reencrypted")
