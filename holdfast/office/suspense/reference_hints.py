"""Suggests which order reference a buyer may have meant. These are hints for operators, never matches."""

from typing import Final

from ledger.references import comparable

# Labels that banks put before a text, and characters that some systems use in place of a space.
_LABEL: Final = "SVWZ+"
_FOR_BLANK: Final = "/"
# Shorter texts would resemble almost any reference.
_SHORTEST_PART: Final = 4
_SHORTEST_CUT: Final = 8
_MOST_EDITS: Final = 2
_SHORTEST_EDITED: Final = 6


def likeness(quoted: str, reference: str) -> str | None:
    """
    Classify how a quoted reference resembles an order's reference; None if it does not.

    `same` except for spaces, case and a bank's label; `within` a longer text; `cut` short; without the shop's
    prefix (`end`); or with one or two wrong characters (`similar`).
    """
    said = _bare(quoted)
    meant = _bare(reference)
    if not said or not meant:
        return None
    ways = {
        "same": said == meant,
        "within": len(meant) >= _SHORTEST_PART and meant in said,
        "cut": len(said) >= _SHORTEST_CUT and meant.startswith(said),
        "end": len(said) >= _SHORTEST_PART and meant.endswith(said),
        "similar": len(meant) >= _SHORTEST_EDITED and _is_edited(said, meant),
    }
    return next((way for way, is_so in ways.items() if is_so), None)


def _bare(text: str) -> str:
    return comparable(text).removeprefix(_LABEL).replace(_FOR_BLANK, "")


def _is_edited(quoted: str, reference: str) -> bool:
    """Whether the Levenshtein distance is at most two."""
    if abs(len(quoted) - len(reference)) > _MOST_EDITS:
        return False
    before = list(range(len(reference) + 1))
    for row, quoted_character in enumerate(quoted, 1):
        current = [row]
        for column, reference_character in enumerate(reference, 1):
            changed = before[column - 1] + (quoted_character != reference_character)
            current.append(min(changed, before[column] + 1, current[-1] + 1))
        before = current
    return before[-1] <= _MOST_EDITS
