"""Rewrites ordinary spellings into the contract's, as the HTTP API does. Amounts are never converted."""

import re
from collections.abc import Mapping
from uuid import UUID

Id = str | int | UUID

_ID_FIELD = re.compile(r".*_ids?|reference|provider_reference")
_TIME_FIELD = re.compile(r".*_at|valid_until|deliver_by|as_of|from|to|since|until")
_OFFSET_WITHOUT_COLON = re.compile(r"([+-][0-9]{2})([0-9]{2})\Z")
_BREAKS = re.compile("[\t\n\r\x85\u2028\u2029]+")
_REFUSED_CHARACTER = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_MAX_REASON_LENGTH = 200
_NO_REASON = "none given"


def normalize(data: Mapping[str, object]) -> dict[str, object]:
    """Return a copy of an event's fields; what is not understood is left for Holdfast to reject."""
    return {name: _normalize(str(name), value) for name, value in data.items() if value is not None}


def repair_dispute_reason(reason: object) -> object:
    """
    Return a valid reason for any normalized text, or none, so that a buyer's wording cannot lose a dispute.

    The result must never change: it is part of the dispute's content, and the HTTP API makes the same.
    """
    if reason is None or reason == "":
        return _NO_REASON
    if not isinstance(reason, str):
        return reason
    # In JSON, the two halves of a surrogate pair are one valid character.
    text = reason.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "surrogatepass")
    return _REFUSED_CHARACTER.sub(" ", text[:_MAX_REASON_LENGTH])


def normalize_id(value: object) -> object:
    # A boolean is an `int` too, but no id.
    return str(value) if type(value) is int or isinstance(value, UUID) else value


def _normalize(name: str, value: object) -> object:
    if isinstance(value, Mapping):
        return normalize(value)
    if isinstance(value, list | tuple):
        return [_normalize(name, item) for item in value]
    if _ID_FIELD.fullmatch(name):
        value = normalize_id(value)
    return _normalize_text(name, value) if isinstance(value, str) else value


def _normalize_text(name: str, text: str) -> str:
    if _TIME_FIELD.fullmatch(name):
        return _OFFSET_WITHOUT_COLON.sub(r"\1:\2", text)
    if name == "currency" and text.isascii():
        return text.upper()
    return _BREAKS.sub(" ", text) if name == "reason" else text
