"""A hold's commission."""

import pytest

from infra.postgres.tables import holds
from ledger.commission import Commission


@pytest.mark.parametrize(
    ("split_fee", "kept", "fee"),
    [
        (None, 90_00, 2_25),
        (None, 60_00, 1_50),
        (9_00, 90_00, 9_00),
        (9_00, 60_00, 6_00),
        (9_00, 0, 0),
        (1, 90_00, 1),
        (0, 90_00, 0),
    ],
)
def test_explicit_fee_overrides_the_shops_rate_and_shrinks_proportionally_with_refunds(split_fee, kept, fee):
    assert Commission(amount_minor=90_00, fee_bps=250, split_fee_minor=split_fee).on(kept) == fee


@pytest.mark.parametrize("name", Commission.__struct_fields__)
def test_every_commission_field_is_an_integer_column_of_the_holds_table(name):
    assert holds.c[name].type.python_type is int
