"""How much of a shop's platform balance may be paid out."""

import pytest

from ledger.platform_balance import PlatformBalance
from workers.payout.transfers.decisions import (
    TransferSource,
)


@pytest.mark.parametrize(
    ("own", "fees", "recovered"),
    [
        (
            PlatformBalance(
                fees_minor=100, recovered_minor=50, charged_back_minor=0, owed_minor=0, lost_minor=0
            ),
            100,
            50,
        ),
        (
            PlatformBalance(
                fees_minor=100, recovered_minor=50, charged_back_minor=50, owed_minor=0, lost_minor=50
            ),
            100,
            0,
        ),  # the bank has taken back what was recovered
        (
            PlatformBalance(
                fees_minor=100, recovered_minor=50, charged_back_minor=0, owed_minor=30, lost_minor=0
            ),
            100,
            50,
        ),  # 120 are payable in all; the shop chooses the account
        (
            PlatformBalance(
                fees_minor=100, recovered_minor=50, charged_back_minor=0, owed_minor=70, lost_minor=0
            ),
            80,
            50,
        ),
        (
            PlatformBalance(
                fees_minor=-10, recovered_minor=50, charged_back_minor=0, owed_minor=0, lost_minor=0
            ),
            0,
            40,
        ),  # a fee that was paid out had to be given back
        (
            PlatformBalance(
                fees_minor=100, recovered_minor=0, charged_back_minor=0, owed_minor=0, lost_minor=130
            ),
            0,
            0,
        ),  # released without a credit: other sellers' money covers it
    ],
)
def test_payable_platform_balance_is_limited_by_seller_debts_chargebacks_and_losses(
    own: PlatformBalance, fees: int, recovered: int
) -> None:
    assert own.payable_minor(TransferSource.FEES) == fees
    assert own.payable_minor(TransferSource.RECOVERED) == recovered


def balance(**amounts):
    empty = dict.fromkeys(("fees", "recovered", "charged_back", "owed", "lost"), 0)
    return PlatformBalance(**{f"{name}_minor": minor for name, minor in (empty | amounts).items()})


@pytest.mark.parametrize(
    ("deductions", "payable"),
    [
        ({"lost": 150_00, "reserve": 100_00}, 250_00),
        ({"owed": 70_00}, 430_00),
        ({"over_netted": 20_00}, 480_00),
        ({"reimbursed": 30_00}, 470_00),
        ({"overdrawn": 12_00}, 488_00),
        ({"unbooked": 7_00}, 493_00),
        ({"overdrawn": 12_00, "unbooked": 7_00}, 488_00),  # the line may be part of the debit
        ({"reserve": 600_00}, 0),
    ],
)
def test_payable_fees_exclude_losses_reserves_and_money_owed_to_others(deductions, payable):
    assert balance(fees=500_00, **deductions).payable_minor(TransferSource.FEES) == payable


@pytest.mark.parametrize(
    ("amounts", "deficit"),
    [
        ({"overdrawn": 12_00}, 2_00),
        ({"overdrawn": 10_00}, 0),
        ({"lost": 25_00}, 15_00),
        # These cannot be paid out, but the money is still at the bank.
        ({"over_netted": 4_00, "overdrawn": 10_00}, 0),
        ({"reimbursed": 30_00}, 0),
    ],
)
def test_deficit_is_the_cash_outflow_beyond_the_platform_balance(amounts, deficit):
    assert balance(fees=10_00, **amounts).deficit_minor == deficit


@pytest.mark.parametrize(
    ("amounts", "fees", "recovered"),
    [
        ({"fees": 100_00}, 100_00, 50_00),
        ({"fees": 100_00, "owed": 50_00, "reserve": 100_00}, 100_00, 50_00),
        ({"fees": 100_00, "lost": 30_00}, 100_00, 20_00),
        ({"fees": 100_00, "lost": 70_00}, 80_00, 0),
        ({"fees": 100_00, "lost": 200_00}, 0, 0),
        ({"fees": -10_00}, 0, 40_00),
    ],
)
def test_losses_reduce_the_shops_own_balance_unlike_debts_and_reserves(amounts, fees, recovered):
    shop = balance(recovered=50_00, **amounts)
    assert shop.own_minor(TransferSource.FEES) == fees
    assert shop.own_minor(TransferSource.RECOVERED) == recovered


@pytest.mark.parametrize("fees", [-3, 0, 4, 9])
@pytest.mark.parametrize("others", [{}, {"recovered": 6}, {"reserve": 2}, {"recovered": 1, "lost": 7}])
def test_the_deposit_needed_is_the_smallest_that_makes_the_amount_payable(fees, others):
    enough = [
        paid
        for paid in range(20)
        if balance(fees=fees + paid, **others).payable_minor(TransferSource.FEES) >= 5
    ]
    assert balance(fees=fees, **others).deposit_needed_minor(5) == enough[0]


@pytest.mark.parametrize(
    ("amounts", "seller_owes", "reversible"),
    [
        ({}, 0, 50_00),
        ({"owed": 30_00}, 30_00, 50_00),
        ({"owed": 30_00}, 0, 20_00),  # another seller's debt
        ({"owed": 30_00, "fees": 100_00}, 30_00, 50_00),
        ({"owed": 30_00, "reserve": 100_00}, 30_00, 30_00),
        ({"owed": 50_00, "charged_back": 40_00, "lost": 40_00}, 50_00, 10_00),  # 40.00 went to the bank
    ],
)
def test_a_clawback_is_reversible_from_recovered_cash_and_the_sellers_debt(amounts, seller_owes, reversible):
    assert balance(recovered=50_00, **amounts).reversible_minor(seller_owes_minor=seller_owes) == reversible
