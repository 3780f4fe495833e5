"""The demo's inputs and exact expected results: pure data and arithmetic.

Amounts are minor units. A fixed seed makes every run the same, except that shop ids get a suffix when the
database is not the demo's own.
"""

import random
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from ledger.accounts import AccountKind
from workers.escrow.holds.decisions import Funding

ORDERS_PER_SHOP = 1_000
SELLERS_PER_SHOP = 25
BATCH_SIZE = 50
# Every shop sends this many orders in batch form and the others one by one.
BATCHED_ORDERS = 400
_DUPLICATES_PER_SHOP = 3
# The index of the order whose credit never arrives.
_UNPAID = 40
_SEED = 20_130_128


class Signing(StrEnum):
    """The signature scheme that a demo shop uses for its events."""

    HMAC = "HMAC-SHA256"
    ED25519 = "Ed25519"


class WithdrawalOutcome(StrEnum):
    """The expected outcome of a demo withdrawal."""

    SETTLED = "settled"
    REJECTED_BY_BANK = "rejected by the bank"
    WRONG_PASSWORD = "wrong_password"  # noqa: S105 - the contract's name of a refusal
    INSUFFICIENT_FUNDS = "insufficient_funds"


class BankBehaviour(StrEnum):
    """How the simulated bank treats transfers to a destination."""

    SETTLE = "settle"
    REJECT = "reject"
    TIME_OUT_AFTER_ACCEPTING = "time_out_after_accepting"


@dataclass(frozen=True, slots=True)
class DemoSplit:
    """One seller's share of an order."""

    seller_id: str
    amount: int


@dataclass(frozen=True, slots=True)
class DemoOrder:
    """One order as its shop announces it; `credited` says whether the buyer's money ever arrives."""

    shop_id: str
    order_id: str
    buyer_id: str
    currency: str
    splits: tuple[DemoSplit, ...]
    bank_reference: str
    protection_days: int | None
    credited: bool = True

    @property
    def amount(self) -> int:
        return sum(split.amount for split in self.splits)

    @property
    def event_id(self) -> str:
        return f"paid-{self.order_id}"


@dataclass(frozen=True, slots=True)
class Seller:
    """A seller who enrols; `behaviour` is how the bank treats this seller's account."""

    shop_id: str
    seller_id: str
    currency: str
    destination_id: str
    destination: tuple[tuple[str, str], ...]
    password: str = field(repr=False)
    behaviour: BankBehaviour = BankBehaviour.SETTLE


@dataclass(frozen=True, slots=True)
class Withdrawal:
    """One withdrawal request; `note` describes it in the output."""

    seller: Seller
    withdrawal_id: str
    amount: int
    currency: str
    password: str = field(repr=False)
    outcome: WithdrawalOutcome
    note: str


@dataclass(frozen=True, slots=True)
class DemoShop:
    """A shop, its terms with Holdfast and everything it will send."""

    shop_id: str
    currency: str
    signing: Signing
    funding: Funding
    protection_days: int
    orders: tuple[DemoOrder, ...]
    sellers: tuple[Seller, ...]
    withdrawals: tuple[Withdrawal, ...]

    @property
    def single_orders(self) -> tuple[DemoOrder, ...]:
        return self.orders[:-BATCHED_ORDERS]

    @property
    def batches(self) -> list[tuple[DemoOrder, ...]]:
        batched = self.orders[-BATCHED_ORDERS:]
        return [batched[start : start + BATCH_SIZE] for start in range(0, len(batched), BATCH_SIZE)]

    @property
    def repeated_orders(self) -> tuple[DemoOrder, ...]:
        """The demo orders that are sent twice unchanged, to show deduplication."""
        return self.orders[10 : 10 + _DUPLICATES_PER_SHOP]

    @property
    def contested_order(self) -> DemoOrder:
        """The demo order that is resent with a different amount, to show the conflict's rejection."""
        return self.orders[20]

    def is_released(self, order: DemoOrder) -> bool:
        return order.credited or self.funding is Funding.ANNOUNCED


@dataclass(frozen=True, slots=True)
class Balance:
    """A seller's balance, broken down by where the money is."""

    held: int = 0
    available: int = 0
    in_payout: int = 0
    paid_out: int = 0


def reference_prefix(shop_id: str) -> str:
    """Return the prefix of a shop's payment references: its shortened id and the run's suffix."""
    name, _, suffix = shop_id.partition("-")
    return f"{name[:4]}{suffix}/".upper()


def build_scenario(suffix: str = "") -> tuple[DemoShop, DemoShop]:
    """Build the demo's two main shops, with their sellers, orders and withdrawals.

    Args:
        suffix: makes shop ids and bank references unlike those of earlier runs on the same database.
    """
    return _lantern(f"lantern{suffix}"), _harbour(f"harbour{suffix}")


def _lantern(shop_id: str) -> DemoShop:
    """Build the demo shop that requires a bank credit for every release; one of its buyers never pays."""
    orders = _orders(shop_id, "EUR", random.Random(_SEED), typical_minor=4_000)  # noqa: S311 - a story, no secret
    orders[_UNPAID] = replace(
        orders[_UNPAID], splits=(DemoSplit("s-01", 49_900),), protection_days=None, credited=False
    )
    owners = ("Ada Baker", "Noor Visser", "Emil Brandt")
    ibans = ("DE89370400440532013000", "NL91ABNA0417164300", "AT611904300234573201")
    behaviours = (BankBehaviour.SETTLE, BankBehaviour.TIME_OUT_AFTER_ACCEPTING, BankBehaviour.SETTLE)
    sellers = tuple(
        Seller(
            shop_id=shop_id,
            seller_id=f"s-{number:02}",
            currency="EUR",
            destination_id=f"{shop_id}-account-{number}",
            destination=(("type", "iban"), ("iban", iban), ("holder_name", owner)),
            password=f"lantern pass phrase {number}",
            behaviour=behaviour,
        )
        for number, (owner, iban, behaviour) in enumerate(
            zip(owners, ibans, behaviours, strict=True), start=1
        )
    )
    first, second, third = sellers
    released = _released(orders, Funding.CONFIRMED)
    withdrawals = (
        _withdrawal(first, 1, released["s-01"], WithdrawalOutcome.WRONG_PASSWORD, "with a wrong password"),
        _withdrawal(
            first,
            2,
            released["s-01"] + orders[_UNPAID].amount,
            WithdrawalOutcome.INSUFFICIENT_FUNDS,
            "including the order that the bank never credited",
        ),
        _withdrawal(first, 3, released["s-01"], WithdrawalOutcome.SETTLED, "the full available balance"),
        _withdrawal(
            second,
            4,
            released["s-02"],
            WithdrawalOutcome.SETTLED,
            "while the bank accepts the transfer but never responds",
        ),
        _withdrawal(
            third, 5, released["s-03"] // 2, WithdrawalOutcome.SETTLED, "half of the available balance"
        ),
    )
    return DemoShop(
        shop_id=shop_id,
        currency="EUR",
        signing=Signing.HMAC,
        funding=Funding.CONFIRMED,
        protection_days=3,
        orders=tuple(orders),
        sellers=sellers,
        withdrawals=withdrawals,
    )


def _harbour(shop_id: str) -> DemoShop:
    """Build the demo shop whose orders are released without a bank credit, in a zero-decimal currency."""
    orders = _orders(shop_id, "JPY", random.Random(_SEED + 1), typical_minor=6_000)  # noqa: S311 - a story, no secret
    owners = ("Yamada Hanako", "Sato Kenji")
    behaviours = (BankBehaviour.SETTLE, BankBehaviour.REJECT)
    sellers = tuple(
        Seller(
            shop_id=shop_id,
            seller_id=f"s-{number:02}",
            currency="JPY",
            destination_id=f"{shop_id}-account-{number}",
            destination=(
                ("type", "bank_account"),
                ("country", "JP"),
                ("bank_code", "0001"),
                ("account_number", f"765432{number}"),
                ("holder_name", owner),
            ),
            password=f"harbour pass phrase {number}",
            behaviour=behaviour,
        )
        for number, (owner, behaviour) in enumerate(zip(owners, behaviours, strict=True), start=1)
    )
    first, second = sellers
    released = _released(orders, Funding.ANNOUNCED)
    withdrawals = (
        _withdrawal(first, 1, released["s-01"], WithdrawalOutcome.SETTLED, "the full available balance"),
        _withdrawal(second, 2, released["s-02"], WithdrawalOutcome.REJECTED_BY_BANK, "to a closed account"),
    )
    return DemoShop(
        shop_id=shop_id,
        currency="JPY",
        signing=Signing.ED25519,
        funding=Funding.ANNOUNCED,
        protection_days=4,
        orders=tuple(orders),
        sellers=sellers,
        withdrawals=withdrawals,
    )


def _withdrawal(
    seller: Seller, number: int, amount: int, outcome: WithdrawalOutcome, note: str
) -> Withdrawal:
    password = "not the pass phrase" if outcome is WithdrawalOutcome.WRONG_PASSWORD else seller.password
    return Withdrawal(
        seller=seller,
        withdrawal_id=f"w-{number:02}",
        amount=amount,
        currency=seller.currency,
        password=password,
        outcome=outcome,
        note=note,
    )


def _orders(shop_id: str, currency: str, chance: random.Random, *, typical_minor: int) -> list[DemoOrder]:
    return [
        DemoOrder(
            shop_id=shop_id,
            order_id=f"o-{number:04}",
            buyer_id=f"b-{chance.randrange(500):03}",
            currency=currency,
            splits=_splits(number, chance, typical_minor),
            bank_reference=f"{reference_prefix(shop_id)}{number:04}",
            protection_days=_asked_days(number),
        )
        for number in range(1, ORDERS_PER_SHOP + 1)
    ]


def _splits(number: int, chance: random.Random, typical_minor: int) -> tuple[DemoSplit, ...]:
    # Most orders have one seller, every fourth has several, a few have many.
    count = 1
    if number % 100 == 0:
        count = 12
    elif number % 4 == 0:
        count = 2 + chance.randrange(4)
    sellers = sorted(chance.sample(range(1, SELLERS_PER_SHOP + 1), count))
    return tuple(
        DemoSplit(f"s-{seller:02}", max(1, round(chance.lognormvariate(0, 0.8) * typical_minor)))
        for seller in sellers
    )


def _asked_days(number: int) -> int | None:
    # Long periods come first, so that the end of the demo does not wait for them.
    if number <= 10:  # noqa: PLR2004 - part of the story
        return 7
    return 5 if number <= 100 else None  # noqa: PLR2004 - part of the story


def _released(orders: Iterable[DemoOrder], funding: Funding) -> dict[str, int]:
    totals: dict[str, int] = defaultdict(int)
    for order in orders:
        for split in order.splits:
            if order.credited or funding is Funding.ANNOUNCED:
                totals[split.seller_id] += split.amount
    return totals


# --- expected results ---


def expected_balances(shop: DemoShop) -> dict[str, Balance]:
    """Compute where each seller's money must be at the end."""
    held: dict[str, int] = defaultdict(int)
    released = _released(shop.orders, shop.funding)
    for order in shop.orders:
        if not shop.is_released(order):
            for split in order.splits:
                held[split.seller_id] += split.amount
    paid_out = _paid_out(shop.withdrawals)
    return {
        seller_id: Balance(
            held=held[seller_id],
            available=released[seller_id] - paid_out[seller_id],
            paid_out=paid_out[seller_id],
        )
        for seller_id in sorted(held.keys() | released.keys())
    }


def expected_accounts(shop: DemoShop) -> dict[AccountKind, int]:
    """Compute the shop's expected final account totals, each signed by its normal balance."""
    balances = expected_balances(shop).values()
    credited = sum(order.amount for order in shop.orders if order.credited)
    return {
        AccountKind.INCOMING: sum(order.amount for order in shop.orders if not order.credited),
        AccountKind.BANK_CASH: credited - sum(balance.paid_out for balance in balances),
        AccountKind.RECEIVED: 0,
        AccountKind.HELD: sum(balance.held for balance in balances),
        AccountKind.AVAILABLE: sum(balance.available for balance in balances),
        AccountKind.IN_PAYOUT: 0,
    }


def _paid_out(withdrawals: Sequence[Withdrawal]) -> dict[str, int]:
    totals: dict[str, int] = defaultdict(int)
    for withdrawal in withdrawals:
        if withdrawal.outcome is WithdrawalOutcome.SETTLED:
            totals[withdrawal.seller.seller_id] += withdrawal.amount
    return totals
