"""Hints for payment references that nearly match."""

import pytest

from holdfast.office.suspense.reference_hints import likeness


@pytest.mark.parametrize(
    ("quoted", "reference", "like"),
    [
        ("acme 3001", "ACME 3001", "same"),
        ("SVWZ+ACME/3001", "ACME 3001", "same"),
        ("Order ACME 3001 thank you", "ACME 3001", "within"),
        ("ACME 2026-11-23-0", "ACME 2026-11-23-0007/B", "cut"),
        ("2026-3001", "ACME 2026-3001", "end"),
        ("ACME 3O01", "ACME 3001", "similar"),
        ("ACEM 3001", "ACME 3001", "similar"),
        ("ACME 4712", "ACME 3001", None),
        ("01", "ACME 3001", None),
        ("", "ACME 3001", None),
        ("包裹", "ACME 3001", None),
    ],
)
def test_hint_classifies_how_a_quoted_reference_resembles_an_orders(
    quoted: str, reference: str, like: str | None
) -> None:
    assert likeness(quoted, reference) == like
