"""`holdfast demo --bank-files`: simulates two business days at a bank that uses ISO 20022 files.

Buyers pay on the first day, sellers are paid on the second, and each day's statement is reconciled.
"""

from collections.abc import Mapping
from contextlib import closing
from typing import Any

from holdfast.sandbox.demo import clients
from holdfast.sandbox.demo.checks import Expectation
from holdfast.sandbox.demo.clients import EventReader, Inbox, Publisher
from holdfast.sandbox.demo.display import Display, money
from holdfast.sandbox.demo.errors import wait_until
from holdfast.sandbox.demo.mock_bank import MockBank
from holdfast.sandbox.demo.scenario import (
    DemoOrder,
    DemoShop,
    DemoSplit,
    Seller,
    Signing,
    Withdrawal,
    WithdrawalOutcome,
    reference_prefix,
)
from holdfast.sandbox.demo.stage import Stage
from workers.escrow.holds.decisions import Funding

_CURRENCY = "EUR"
_STEP_SECONDS = 120.0
_IBANS = ("NL30MOCK0000000005", "DE89370400440532013000")


def build_shop() -> DemoShop:
    """Return a shop with two sellers, who withdraw everything that four buyers paid."""
    shop_id = "quay"
    sellers = tuple(
        Seller(
            shop_id=shop_id,
            seller_id=f"s-{number}",
            currency=_CURRENCY,
            destination_id=f"{shop_id}-account-{number}",
            destination=(("type", "iban"), ("iban", iban), ("holder_name", f"Seller {number}")),
            password=f"quay pass phrase {number}",
        )
        for number, iban in enumerate(_IBANS, start=1)
    )
    orders = tuple(
        DemoOrder(
            shop_id=shop_id,
            order_id=f"o-{number}",
            buyer_id=f"b-{number}",
            currency=_CURRENCY,
            splits=tuple(DemoSplit(seller.seller_id, 1_000 * number) for seller in sellers),
            bank_reference=f"{reference_prefix(shop_id)}{number:04}",
            protection_days=None,
        )
        for number in range(1, 5)
    )
    splits = [split for order in orders for split in order.splits]
    withdrawals = tuple(
        Withdrawal(
            seller=seller,
            withdrawal_id=f"w-{seller.seller_id}",
            amount=sum(split.amount for split in splits if split.seller_id == seller.seller_id),
            currency=_CURRENCY,
            password=seller.password,
            outcome=WithdrawalOutcome.SETTLED,
            note="the full available balance",
        )
        for seller in sellers
    )
    return DemoShop(
        shop_id=shop_id,
        currency=_CURRENCY,
        signing=Signing.ED25519,
        funding=Funding.CONFIRMED,
        protection_days=3,
        orders=orders,
        sellers=sellers,
        withdrawals=withdrawals,
    )


class BankDays:
    """Runs the two days, each ending with a reconciled statement."""

    def __init__(self, stage: Stage, display: Display) -> None:
        self._stage = stage
        self._display = display
        self._shop = build_shop()
        self._inbox = Inbox()
        self._shown: set[str] = set()

    def play(self) -> list[Expectation]:
        """Run both days and return their checks.

        Raises:
            DemoFailed: a step timed out.
        """
        shop = self._shop
        sign = self._stage.register(shop)
        keys = self._stage.public_keys()
        broker_url = self._stage.broker_url(shop.shop_id)
        signing = [jwk for jwk in keys if jwk["use"] == "sig"]
        reader = EventReader(broker_url, shop.shop_id, signing, self._inbox)
        reader.start()
        folder = self._stage.bank_folder
        try:
            with (
                closing(MockBank(folder / "out", folder / "in", folder)) as bank,
                Publisher(broker_url, sign) as publisher,
            ):
                sealing_key = next(jwk for jwk in keys if jwk["use"] == "enc")
                return [self._sell(bank, publisher, sealing_key), self._pay_out(bank, publisher, sealing_key)]
        finally:
            reader.stop()

    def _sell(self, bank: MockBank, publisher: Publisher, sealing_key: Mapping[str, str]) -> Expectation:
        shop = self._shop
        for seller in shop.sellers:
            publisher.send(clients.seller_enrolled(seller, sealing_key))
        publisher.send(clients.batch([clients.order_paid(order) for order in shop.orders]))
        self._await("order.held", len(shop.orders))
        for order in shop.orders:
            bank.credit(order.amount, order.bank_reference)
        self._display.report(
            f"{len(shop.orders)} orders are held, the buyers pay at the bank, and the bank day closes"
        )
        bank.pass_days()
        self._await("hold.released", sum(len(order.splits) for order in shop.orders))
        self._display.report(
            "the statement contains the credits: every order is funded, then released when due"
        )
        return self._reconcile("buyers' payments")

    def _pay_out(self, bank: MockBank, publisher: Publisher, sealing_key: Mapping[str, str]) -> Expectation:
        withdrawals = self._shop.withdrawals
        for withdrawal in withdrawals:
            publisher.send(clients.withdrawal_requested(withdrawal, sealing_key))
        wait_until(lambda: len(bank.do("GET", "/payments")) >= len(withdrawals), "the payment files")
        self._display.report(
            "the sellers withdraw everything; the bank receives the payment files, and the bank day closes"
        )
        bank.pass_days()
        self._await("payout.settled", len(withdrawals))
        self._display.report("the statement contains the debits: every payout is settled")
        return self._reconcile("sellers' payouts")

    def _reconcile(self, what: str) -> Expectation:
        """Wait until the ledger matches the latest bank statement."""
        found: dict[str, Any] = {}

        def is_reconciled() -> bool:
            found.update(self._stage.ask("reconcile", "--account", MockBank.ACCOUNT) or {})
            return bool(found.get("ok")) and found["day"] not in self._shown

        wait_until(is_reconciled, "`holdfast reconcile` to report that ledger and bank agree")
        files = [
            file["file"]
            for file in self._stage.ask("bank", "files", "list")
            if file["entries"] and (file["direction"] == "out" or file["file"].startswith("camt.053"))
        ]
        names = ", ".join(name for name in reversed(files) if name not in self._shown)
        self._shown |= {found["day"], *files}
        closing, ledger = (money(found[name], _CURRENCY) for name in ("closing", "ledger"))
        return Expectation(
            f"{found['day']}, {what}: {names}; the bank closes at {closing} {_CURRENCY},"
            f" the ledger has {ledger}, difference {found['difference']}",
            [f"{item['what']} is in transit" for item in found["in_transit"]],
        )

    def _await(self, type_: str, count: int) -> None:
        self._inbox.wait_for(
            lambda: self._inbox.count(type_) >= count, what=f"{count} {type_}", timeout_s=_STEP_SECONDS
        )
