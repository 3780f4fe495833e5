"""
The list of erased sellers in the archive folder, which a database restore does not roll back.

It holds only ids and times. Entries are never dropped, so a restored database cannot erase its own evidence.
"""

import json
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Final

from pydantic import AwareDatetime, TypeAdapter, ValidationError

from accounting.errors import CommandFailed
from infra.files import write_whole

# Hidden, so that the audit does not take it for an archive.
_NAME: Final = ".erasures.json"
_OWNER_ONLY: Final = 0o600
_CONTENT: Final = TypeAdapter(dict[str, AwareDatetime])


def read_erasures(folder: Path) -> dict[str, datetime]:
    """
    Return when each listed seller was last erased, by `SHOP/SELLER`.

    Raises:
        CommandFailed: the list is unreadable or damaged.
    """
    path = folder / _NAME
    try:
        return _CONTENT.validate_json(path.read_bytes())
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise CommandFailed(f"cannot read {path}: {error.strerror}") from None
    except ValidationError:
        raise CommandFailed(f"{path} is damaged: restore it from the folder's backup, or remove it") from None


def add_erasures(folder: Path, erasures: Mapping[str, datetime]) -> dict[str, datetime]:
    """
    Add erasures to the list, and return all that it holds.

    Raises:
        CommandFailed: the list cannot be read or written.
    """
    before = read_erasures(folder)
    listed = before | {seller: max(at, before.get(seller, at)) for seller, at in erasures.items()}
    if listed != before:
        content = json.dumps({seller: at.isoformat() for seller, at in sorted(listed.items())}, indent=0)
        try:
            write_whole(folder / _NAME, content + "\n", mode=_OWNER_ONLY, durable=True)
        except OSError as error:
            raise CommandFailed(f"cannot write to {folder}: {error.strerror}") from None
    return listed


def find_lost(listed: Mapping[str, datetime], stored: Mapping[str, datetime]) -> dict[str, datetime]:
    """Return the listed erasures that the database has neither kept nor repeated since."""
    return {
        seller: at for seller, at in sorted(listed.items()) if seller not in stored or stored[seller] < at
    }
