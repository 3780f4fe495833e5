"""Whether an order is accepted."""

import pytest

from schemas.reasons import Reason
from workers.payment.orders.decisions import Accepted, decide_payment, find_reference_error
from workers.refusals import Refused


@pytest.mark.parametrize("asked", [None, 3, 4, 5, 6, 7])
@pytest.mark.parametrize("agreed", [3, 7])
def test_protection_period_given_in_the_order_overrides_the_shops_default(
    agreed: int, asked: int | None
) -> None:
    decision = decide_payment(shop_active=True, shop_protection_days=agreed, requested_protection_days=asked)
    assert decision == Accepted(agreed if asked is None else asked)


def test_suspended_shops_order_is_refused() -> None:
    decision = decide_payment(shop_active=False, shop_protection_days=3, requested_protection_days=5)
    assert isinstance(decision, Refused)
    assert decision.reason is Reason.SHOP_SUSPENDED


@pytest.mark.parametrize(
    ("reference", "prefixes", "is_another_shops", "in_grace", "error"),
    [
        ("ACME17", ["ACME"], False, False, None),
        ("RF18ACME17", ["ACME"], False, False, None),
        ("NEW17", ["ACME", "NEW"], False, False, None),
        ("17", [], False, False, None),
        ("17", ["ACME"], False, True, None),
        ("17ACME", ["ACME", "NEW"], False, False, "it lacks the shop's prefix ACME or NEW"),
        ("OTHER17", [], True, False, "it begins with another shop's prefix"),
        ("OTHER17", ["ACME"], True, True, "it begins with another shop's prefix"),
        ("", [], False, True, "it is blank"),
    ],
)
def test_reference_needs_the_shops_own_prefix_and_not_another_shops(
    reference, prefixes, is_another_shops, in_grace, error
):
    found = find_reference_error(
        reference, own_prefixes=prefixes, is_another_shops=is_another_shops, in_grace=in_grace
    )
    assert found == (error and f"bank_reference: {error}")
