"""The facts that shop developers copy from the manual match the code."""

import base64
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.waiting import Why

CHECKOUT = Path(__file__).parents[3]


def test_each_reason_to_wait_is_explained() -> None:
    page = (CHECKOUT / "docs/start/states.md").read_text(encoding="utf-8")
    assert [why for why in Why if f"| `{why}` |" not in page] == []


def test_signature_to_compare_with_is_right() -> None:
    page = (CHECKOUT / "docs/shops/amqp.md").read_text(encoding="utf-8")
    key = Ed25519PrivateKey.from_private_bytes(bytes([7]) * 32)
    assert "v1a," + base64.b64encode(key.sign(b"e-1.1764111600.{}")).decode() in page
    assert base64.b64encode(key.public_key().public_bytes_raw()).decode() in page
