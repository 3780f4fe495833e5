"""The SQL forms of a hold's commission agree with `Commission`."""

from msgspec.structs import asdict
from sqlalchemy import text

from accounting.journal.hold_shares import commission_sql
from ledger.commission import Commission
from workers.escrow.holds.commission_store import commission_ceiling_sql

# A commission, the refunded amount, and by how much rounding up exceeds the rule's rounding.
CASES = [
    (Commission(100_00, 250), 0, 0),
    (Commission(100_00, 250), 40_00, 0),
    (Commission(100_00, 250), 100_00, 0),
    (Commission(2_49, 100), 0, 1),
    (Commission(2_51, 100), 0, 0),
    (Commission(90_00, 250, 9_00), 30_00, 0),
    (Commission(90_00, 250, 0), 0, 0),
    (Commission(3_00, 250, 1_00), 2_00, 1),
    (Commission(10**15, 333), 0, 0),
    (Commission(10**15, 333, 10**15), 1, 0),
    (
        Commission(
            amount_minor=108_00, fee_bps=250, split_fee_minor=18_00, named_minor=8_00, named_fee_minor=8_00
        ),
        58_00,
        0,
    ),
    (
        Commission(
            amount_minor=108_00, fee_bps=250, split_fee_minor=18_00, named_minor=100_00, named_fee_minor=10_00
        ),
        100_00,
        0,
    ),
    (
        Commission(
            amount_minor=108_00, fee_bps=250, split_fee_minor=18_00, named_minor=100_00, named_fee_minor=0
        ),
        100_00,
        0,
    ),
    (
        Commission(
            amount_minor=108_00, fee_bps=250, split_fee_minor=18_00, named_minor=50_00, named_fee_minor=50_00
        ),
        50_00,
        0,
    ),
    (
        Commission(
            amount_minor=108_00, fee_bps=250, split_fee_minor=18_00, named_minor=108_00, named_fee_minor=18_00
        ),
        108_00,
        0,
    ),
    (
        Commission(amount_minor=108_00, fee_bps=250, split_fee_minor=18_00, named_minor=0, named_fee_minor=0),
        0,
        0,
    ),
    (
        Commission(
            amount_minor=9_94, fee_bps=1_000, split_fee_minor=None, named_minor=3_33, named_fee_minor=33
        ),
        3_33,
        1,
    ),
    (
        Commission(
            amount_minor=10**15, fee_bps=333, split_fee_minor=10**15 - 1, named_minor=10, named_fee_minor=10
        ),
        10,
        0,
    ),
]


def test_sql_commission_and_its_ceiling_agree_with_the_python_calculation(engine):
    with engine.connect() as connection:
        for commission, refunded, excess in CASES:
            hold = asdict(commission) | {"refunded_minor": refunded}
            columns = ", ".join(f"CAST(:{name} AS bigint) AS {name}" for name in hold)
            query = f"SELECT {commission_sql('h')}, {commission_ceiling_sql('h')} FROM (SELECT {columns}) h"
            stored, ceiling = connection.execute(text(query), hold).one()
            assert Commission(*stored) == commission
            assert ceiling == commission.on(commission.amount_minor - refunded) + excess, hold


def test_sample_cases_vary_every_commission_field():
    for name in Commission.__struct_fields__:
        assert len({getattr(commission, name) for commission, _, _ in CASES}) > 1, name
