"""
Remembers from which format each account was booked, whenever `book_by` changes.

Monday is booked from camt.053, and then an MT940 export of Monday to Wednesday adds two days. After a
restore, Monday must come from its camt.053 again: under MT940's ids its entries would be booked twice.

So each file is read again under the `book_by` of its first reading. After a change to or from MT940, whole
days are compared by amount. Any other statement is skipped if its days are booked, and refused if some are.
"""

from pathlib import Path
from typing import Final

import msgspec

from banks.iso20022.profile import BookBy, Profile
from banks.iso20022.statements.releases import list_read_files
from banks.iso20022.transport.kept_files import write_durably

# In `kept`, which outlives a restore.
_NOTE: Final = ".formats.json"


class _Setting(msgspec.Struct):
    """`book_by` of each account by its registered id and, once it has changed, its files' sizes by name."""

    formats: dict[str, BookBy]
    sizes: dict[str, int] = {}


class EarlierFormats:
    """Notes the profile's formats, and knows those under which earlier files were first read."""

    def __init__(self, profile: Profile) -> None:
        self._profile = profile
        note = profile.folders.kept / _NOTE
        settings = msgspec.json.decode(note.read_bytes(), type=list[_Setting]) if note.exists() else []
        formats = {
            profile.registered_id(account): account.book_by or profile.statements.book_by
            for account in profile.accounts
        }
        if not settings or settings[-1].formats != formats:
            if settings:
                noted = {file for setting in settings for file in setting.sizes.items()}
                sizes = {name: status.st_size for name, status in list_read_files(profile.folders).items()}
                settings[-1].sizes = dict(sizes.items() - noted)
            settings.append(_Setting(formats))
            write_durably(note, msgspec.json.encode(settings))
        self._settings = settings

    def profile_of(self, path: Path, name: str) -> Profile:
        """Return the profile, with the formats under which a file was first read."""
        profile = self._profile
        size = path.stat().st_size
        formats = next(
            (setting.formats for setting in self._settings if setting.sizes.get(name) == size), None
        )
        if formats is None:
            return profile
        accounts = tuple(
            account.model_copy(
                update={"book_by": formats.get(profile.registered_id(account), account.book_by)}
            )
            for account in profile.accounts
        )
        return profile.model_copy(update={"accounts": accounts})
