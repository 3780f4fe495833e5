"""The name of an added file, which still marks it as added at a retry and after a restore."""

from typing import Final

_HASH_IN_NAME: Final = 12


def added_name(stem: str, sha256: str, suffix: str) -> str:
    """Return a file's name in the journal. The hash keeps it apart from any that older rules have read."""
    return f"{stem}{_mark(sha256)}{suffix}"


def is_added(name: str, sha256: str) -> bool:
    """Whether operators have added the file with this name and hash."""
    return _mark(sha256) in name


def _mark(sha256: str) -> str:
    return f".{sha256[:_HASH_IN_NAME]}."
