"""Code on the pages of a language is that language's example, which other tests run."""

import base64
import re
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.waiting import Why
from schemas.outgoing import OUTGOING

CHECKOUT = Path(__file__).parents[3]
GUIDES = CHECKOUT / "docs" / "guides"
EXAMPLES = {
    "python": CHECKOUT / "examples" / "shop.py",
    "js": CHECKOUT / "examples" / "node" / "shop.mjs",
    "php": CHECKOUT / "examples" / "php" / "shop.php",
    "java": CHECKOUT / "examples" / "java" / "Shop.java",
    "go": CHECKOUT / "examples" / "go" / "shop.go",
}


def _blocks(language: str) -> list[tuple[str, str]]:
    """Return (page, code) of every piece in that language; two empty lines stand between pieces."""
    return [
        (page.name, piece.strip("\n"))
        for page in sorted(GUIDES.glob("*.md"))
        for block in re.findall(
            rf"^```{language}\n(.*?)^```", page.read_text(), flags=re.DOTALL | re.MULTILINE
        )
        for piece in block.split("\n\n\n")
    ]


@pytest.mark.parametrize("language", EXAMPLES)
def test_code_of_the_guides_stands_in_the_example_word_for_word(language: str) -> None:
    example = EXAMPLES[language].read_text(encoding="utf-8")
    blocks = _blocks(language)
    assert blocks
    assert [(page, code) for page, code in blocks if code not in example] == []


@pytest.mark.parametrize("language", EXAMPLES)
def test_whoever_copies_a_page_has_the_whole_program(language: str) -> None:
    rest = EXAMPLES[language].read_text(encoding="utf-8")
    for _, code in _blocks(language):
        rest = rest.replace(code, "", 1)
    assert re.sub(r'^r"""(?s:.*?)"""|^(#|//).*', "", rest, flags=re.MULTILINE).strip() == ""


def test_each_reason_to_wait_is_explained() -> None:
    page = (CHECKOUT / "docs" / "holds.md").read_text(encoding="utf-8")
    assert [why for why in Why if f"| `{why}` |" not in page] == []


def test_page_of_what_a_shop_keeps_says_of_each_event_when_it_comes() -> None:
    page = (GUIDES / "keeping.md").read_text(encoding="utf-8")
    assert [type_ for type_ in OUTGOING if f"`{type_}`" not in page] == []


def test_signature_to_compare_with_is_right() -> None:
    page = (GUIDES / "shops.md").read_text(encoding="utf-8")
    key = Ed25519PrivateKey.from_private_bytes(bytes([7]) * 32)
    assert "v1a," + base64.b64encode(key.sign(b"e-1.1764111600.{}")).decode() in page
    assert base64.b64encode(key.public_key().public_bytes_raw()).decode() in page
