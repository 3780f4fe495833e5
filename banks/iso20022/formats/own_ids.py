"""Our own ids as banks quote them: in any case, wrapped anywhere, and with other text around them."""

import hashlib
import re
import secrets
from collections.abc import Container, Iterable

from banks.iso20022.formats.entries import Detail, Entry

# Without 0, 1, I and O, which people confuse.
_FILE_ID_CHARACTERS = "23456789ABCDEFGHJKLMNPQRSTUVWXYZ"
# SWIFT's reference field holds 16 characters.
_RANDOM_CHARACTERS = 14
# The second form is that of files written before release 0.3.2.
_FILE_ID = re.compile(rf"(?=(HF[{_FILE_ID_CHARACTERS}]{{{_RANDOM_CHARACTERS}}}|HF-\d{{8}}-[0-9A-F]{{16}}))")
# Holdfast's end-to-end ids are UUIDs in hexadecimal. The text next to one may be hexadecimal too.
_TRANSFER_ID_LENGTH = 32
_HEXADECIMAL = re.compile(rf"[0-9A-F]{{{_TRANSFER_ID_LENGTH},}}")


def new_file_id() -> str:
    """Return a random id for a payment file: 16 capitals and digits."""
    return "HF" + "".join(secrets.choice(_FILE_ID_CHARACTERS) for _ in range(_RANDOM_CHARACTERS))


def supplement_id(message_id: str) -> str:
    """Return the id of the file that has what the bank lists under a file's id, and that file lacks."""
    digest = hashlib.sha256(message_id.encode()).digest()[:_RANDOM_CHARACTERS]
    return "HF" + "".join(_FILE_ID_CHARACTERS[byte % len(_FILE_ID_CHARACTERS)] for byte in digest)


def spellings(quoted: str) -> tuple[str, ...]:
    """Return how an id that a bank quotes may be spelled in the journal, the exact spelling first."""
    return quoted, quoted.lower(), quoted.upper(), quoted[:2].upper() + quoted[2:].lower()


def as_ours(quoted: str, ours: Container[str]) -> str:
    """Return our spelling of a quoted id; the id as it is if it is none of ours."""
    return next((spelling for spelling in spellings(quoted) if spelling in ours), quoted)


def transfer_ids_in(text: str) -> set[str]:
    """Return whatever could be one of Holdfast's end-to-end ids in a text from `searched_text`."""
    return {
        digits[start : start + _TRANSFER_ID_LENGTH].lower()
        for digits in _HEXADECIMAL.findall(text)
        for start in range(len(digits) - _TRANSFER_ID_LENGTH + 1)
    }


def file_ids_in(text: str) -> list[str]:
    """Return whatever could be the id of a payment file in a text from `searched_text`."""
    return [found[:2] + found[2:].lower() if "-" in found else found for found in _FILE_ID.findall(text)]


def ids_in_field(field: str) -> set[str]:
    """
    Return our spelling of the end-to-end ids in an id field, or of the file id that is its whole content.

    A search for file ids would find one in "Entgelt Durchfuehrung der Zahlung".
    """
    content = field.strip().upper()
    exact = {file_id for file_id in file_ids_in(content) if file_id.upper() == content}
    return exact | transfer_ids_in(content)


def searched_text(entry: Entry | None, details: Iterable[Detail]) -> str:
    """Return all text of some transactions, and of their entry if given, in capitals without white space."""
    fields = []
    if entry is not None:
        fields += [entry.information, entry.reference, entry.batch_message_id]
        fields += [entry.batch_payment_information_id]
    for detail in details:
        fields += [
            "".join(detail.text),
            "".join(detail.other_remittance),
            *detail.structured,
            detail.information,
        ]
        fields += [detail.end_to_end_id, detail.message_id, detail.payment_information_id]
    return "".join("|".join(fields).split()).upper()
