"""Stores holds as releases before 0.13 did. Later releases keep applying the old rules to them."""

from contextlib import contextmanager

import pytest
from msgspec import structs

from workers.escrow.holds import store


@contextmanager
def holds_before_0_13():
    """In this block, new holds wait neither for their delivery nor, to start their period, for funding."""
    find_payments = store.find_payments

    def find_with_old_terms(connection, payment_ids):
        return [
            structs.replace(payment, requires_delivery=None, starts_at_funding=None)
            for payment in find_payments(connection, payment_ids)
        ]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store, "find_payments", find_with_old_terms)
        yield
