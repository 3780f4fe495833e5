"""
Validation results do not depend on the Python version.

The corpus was recorded once (`recorded_verdicts.py`). `make interpreters` validates it again under every
Python on this machine, and `make matrix` under the Python of every system.
"""

import json
import re
import unicodedata
from hashlib import sha256

import pytest

from schemas.fields import parse_rfc3339
from schemas.one_pass import read_orders_paid
from schemas.unicode_text import NEWER_THAN_UNICODE_14, is_nameable, is_one_line, nfc
from tests.unit.schemas.recorded_verdicts import CORPUS, messages, verdicts

# Composed by arithmetic; whether `decomposition` tells so depends on the Python.
_HANGUL = range(0xAC00, 0xD7A4)
_UNICODE_14 = "bf59c60ab9d5f522f578647a0dbb3ea60257e6b004b309febc7af7fe6b1b85ac"
_LINES = [json.loads(line) for line in CORPUS.read_text(encoding="ascii").splitlines()]


def test_every_corpus_message_gets_the_validation_result_recorded_for_it() -> None:
    differing = []
    for line in _LINES:
        actual = verdicts(line["content_type"], line["body"].encode("latin-1"))
        if actual != line["verdicts"]:
            differing.append((line["body"][:300], line["verdicts"], actual))
    assert differing == []


def test_fast_path_accepts_only_messages_recorded_as_valid() -> None:
    accepted = []
    for line in _LINES:
        read = read_orders_paid(line["body"].encode("latin-1"), line["content_type"])
        if read:
            actual = [f"taken: {order.content_hash().hex()}" for order in read.orders]
            accepted.append((line["verdicts"], actual))
    assert accepted
    assert [actual for _, actual in accepted] == [recorded for recorded, _ in accepted]


def test_recorded_results_cover_exactly_the_messages_of_the_test_corpus() -> None:
    recorded = [(line["content_type"], line["body"].encode("latin-1")) for line in _LINES]
    assert recorded == list(messages())


@pytest.mark.parametrize(
    "text", ["2026-11-23T24:00:00Z", "2026-11-23T23:60:00Z", "2026-11-23T23:59:60Z", "2026-11-23T24:00:00.0Z"]
)
def test_hour_24_and_second_60_are_refused_by_our_own_pattern(text: str) -> None:
    """
    Python 3.14 reads hour 24 as the next day's midnight and 3.13 refuses it, so the result must
    not be left to Python's parser.
    """
    with pytest.raises(ValueError, match="not an RFC 3339 time"):
        parse_rfc3339(text)


def test_normalization_tables_match_unicode_14_outside_the_excluded_ranges() -> None:
    """
    This test fails on a Python whose Unicode tables add combining or decomposable characters.
    To fix it, add their code points to `NEWER_THAN_UNICODE_14`.
    """
    newer = _newer()
    composing = [
        f"{code:x} {unicodedata.combining(letter)} {unicodedata.decomposition(letter)}"
        for code, letter in enumerate(map(chr, range(0x110000)))
        if letter not in newer and code not in _HANGUL and _composes(letter)
    ]
    assert sha256("\n".join(composing).encode()).hexdigest() == _UNICODE_14


def test_nfc_neither_reorders_nor_composes_characters_newer_than_unicode_14() -> None:
    # U+0897 is a mark of Unicode 16 with a combining class: there it changes places with the cedilla.
    assert nfc("a\u0897\u0327e\u0301") == "a\u0897\u0327\u00e9"
    assert nfc("e\u0301") == "\u00e9"


def test_letters_newer_than_pythons_unicode_tables_are_valid_in_names() -> None:
    """U+31350 is a Chinese character added in Unicode 15, which Python 3.11 does not support."""
    assert all(map(is_nameable, ("Zoë", "张伟", "ⵣ", "Ω", "7", "\U00031350", "\U0001e4d0")))
    assert not any(map(is_nameable, ("", " ", "...", "—", "\u00d7", "\u0301", "🙂", "a🙂", "a\u202eb")))


@pytest.mark.parametrize("text", ["a\nb", "\x85", "a\u2028", "\u2029", "\ud800", "\x7f"], ids=ascii)
def test_single_line_check_refuses_control_characters_line_separators_and_lone_surrogates(text: str) -> None:
    assert not is_one_line(text)


def _composes(letter: str) -> bool:
    decomposition = unicodedata.decomposition(letter)
    return bool(unicodedata.combining(letter) or (decomposition and not decomposition.startswith("<")))


def _newer() -> frozenset[str]:
    """Return every code point of the ranges that `nfc` leaves alone."""
    pattern = re.compile(f"[{NEWER_THAN_UNICODE_14}]")
    return frozenset(filter(pattern.fullmatch, map(chr, range(0x110000))))
