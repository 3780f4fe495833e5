"""A shop whose buyers pay by card: a provider's report and one net credit fund its orders.

One order is partly refunded and one is charged back. The simulated bank has no inbox, so the demo reads the
report with the connector's reader and publishes it with the bank's key.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from banks.settlements.reports import as_events, read_settlements, recognise
from holdfast.sandbox.demo import clients
from holdfast.sandbox.demo.checks import Expectation
from holdfast.sandbox.demo.clients import BankClient, Inbox, Publisher
from holdfast.sandbox.demo.display import Display, money
from holdfast.sandbox.demo.errors import DemoFailed, wait_until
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
from holdfast.sandbox.private_bank import BANK_ID
from ledger.accounts import AccountKind
from workers.escrow.holds.decisions import Funding

_SHOP = "kiosk"
_PROVIDER = "kiosk-cards"
# No other demo shop uses this currency, so its bank account and safeguarding figures cover this shop only.
_CURRENCY = "CHF"
_ACCOUNT = "CH9300762011623852957"
_STEP_SECONDS = 60.0

_REPORT = f"""provider,settlement_id,line_id,kind,reference,gross,fee,net,currency
{_PROVIDER},po-1,1,payment,pay-o-1,100.00,3.00,97.00,{_CURRENCY}
{_PROVIDER},po-1,2,payment,pay-o-2,80.00,2.40,77.60,{_CURRENCY}
{_PROVIDER},po-1,3,payment,pay-o-3,60.00,1.80,58.20,{_CURRENCY}
{_PROVIDER},po-1,4,refund,pay-o-2,-30.00,0.00,-30.00,{_CURRENCY}
{_PROVIDER},po-1,5,chargeback,pay-o-3,-60.00,15.00,-75.00,{_CURRENCY}
"""
_NET_MINOR = 12_780
_FEES_MINOR = 2_220
_REFUND_MINOR = 3_000
_DEPOSIT_MINOR = 2_500
_RELEASED_MINOR = 15_000
_CHARGED_BACK_MINOR = 6_000


def build_card_shop() -> DemoShop:
    """Return a shop with three card orders, whose seller withdraws all that is released."""
    account = (("type", "iban"), ("iban", "DE89370400440532013000"), ("holder_name", "Seller 1"))
    seller = Seller(
        shop_id=_SHOP,
        seller_id="s-01",
        currency=_CURRENCY,
        destination_id="kiosk-account",
        destination=account,
        password="kiosk pass phrase",  # noqa: S106 (of an imaginary seller)
    )
    orders = tuple(
        DemoOrder(
            shop_id=_SHOP,
            order_id=order_id,
            buyer_id="b-1",
            currency=_CURRENCY,
            splits=(DemoSplit("s-01", amount_minor),),
            bank_reference=f"{reference_prefix(_SHOP)}{order_id}",
            protection_days=None,
        )
        for order_id, amount_minor in (("o-1", 10_000), ("o-2", 8_000), ("o-3", _CHARGED_BACK_MINOR))
    )
    withdrawal = Withdrawal(
        seller=seller,
        withdrawal_id="w-1",
        amount=_RELEASED_MINOR,
        currency=_CURRENCY,
        password=seller.password,
        outcome=WithdrawalOutcome.SETTLED,
        note="",
    )
    return DemoShop(
        shop_id=_SHOP,
        currency=_CURRENCY,
        signing=Signing.ED25519,
        funding=Funding.CONFIRMED,
        protection_days=3,
        orders=orders,
        sellers=(seller,),
        withdrawals=(withdrawal,),
    )


@dataclass(frozen=True, slots=True)
class CardsAct:
    """The demo's card scenario: takes one shop from card orders to a payout, then checks its bank account."""

    shop: DemoShop
    inbox: Inbox
    stage: Stage
    display: Display

    def play(self, publisher: Publisher, bank: BankClient, sealing_key: Mapping[str, str]) -> None:
        """Run every step of the card scenario; the shop must already be registered."""
        self.stage.run("provider", "add", _PROVIDER, "--shop", _SHOP, "--format", "generic")
        self.stage.add_client_account(_ACCOUNT, _CURRENCY)
        self._sell(publisher, sealing_key)
        self._publish_report()
        bank.transfer_in(_NET_MINOR, _CURRENCY, "PAYOUT po-1", _ACCOUNT)
        self._report(
            f"the provider reports 3 payments, a refund and a chargeback, and pays {_shown(_NET_MINOR)}"
        )
        entry = bank.transfer_in(_DEPOSIT_MINOR, _CURRENCY, f"{reference_prefix(_SHOP)}DEPOSIT", _ACCOUNT)
        wait_until(lambda: self.stage.has_credit(entry), "the deposit's credit")
        self.stage.run("shop", "deposit", BANK_ID, entry, "--shop", _SHOP)
        self._report(
            f"two operators book its deposit, which covers the provider's fees of {_shown(_FEES_MINOR)}"
        )
        self._await("refund.settled", 1)
        self._await("order.unfunded", 1)
        self._await("hold.reduced", 1)
        self._await("hold.released", 2)
        publisher.send(clients.withdrawal_requested(self.shop.withdrawals[0], sealing_key))
        self._await("payout.settled", 1)
        self._report(f"two orders are released, and the seller withdraws {_shown(_RELEASED_MINOR)}")
        bank.close_statement(_ACCOUNT)

    def check(self) -> list[Expectation]:
        """Compare the ledger with the expected balances, and with the bank's statement."""
        reports: dict[str, Any] = {}

        def is_reconciled() -> bool:
            reports["reconcile"] = self.stage.ask("reconcile", "--account", _ACCOUNT)
            return reports["reconcile"] is not None and reports["reconcile"].get("closing") is not None

        wait_until(is_reconciled, "`holdfast reconcile` to report that ledger and bank agree")
        reports["safeguarding"] = self.stage.safeguarding(_CURRENCY)
        remaining_minor = _DEPOSIT_MINOR - _FEES_MINOR
        wanted = {AccountKind.BANK_CASH: remaining_minor, AccountKind.FEES: remaining_minor}
        # The order that was charged back has ended: it lacks its payment, and nothing of it is held.
        wanted |= {AccountKind.INCOMING: _CHARGED_BACK_MINOR, AccountKind.RECEIVED: _CHARGED_BACK_MINOR}
        accounts = {
            kind: total_minor for kind, total_minor in self.stage.account_totals(_SHOP).items() if total_minor
        }
        return [
            Expectation(
                f"{_SHOP}: card orders, a refund and a chargeback are booked, and the shop paid the fees",
                [] if accounts == wanted else [f"the accounts are {accounts}, not {wanted}"],
            ),
            Expectation(
                f"{_SHOP}: `holdfast reconcile` and `holdfast safeguarding` end with a difference of 0",
                [f"{name} reports {report}" for name, report in reports.items() if report["difference"] != 0],
            ),
        ]

    def _sell(self, publisher: Publisher, sealing_key: Mapping[str, str]) -> None:
        publisher.send(clients.seller_enrolled(self.shop.sellers[0], sealing_key))
        for order in self.shop.orders:
            card = {"provider": _PROVIDER, "provider_reference": f"pay-{order.order_id}"}
            publisher.send(clients.single(clients.order_paid(order, card=card)))
        self._await("order.held", len(self.shop.orders))
        parts = [{"seller_id": "s-01", "amount": _REFUND_MINOR}]
        refund = {"refund_id": "r-1", "order_id": "o-2", "refunds": parts}
        publisher.send(clients.single(clients.event(_SHOP, "refund", "refund.requested", refund)))
        self._await("refund.accepted", 1)
        self._await("seller.accepted", 1)

    def _publish_report(self) -> None:
        path = self.stage.folder / f"{_PROVIDER}.csv"
        path.write_text(_REPORT)
        report = recognise(path)
        if report is None:
            raise DemoFailed(f"{path} is not recognised as a provider's report")
        with Publisher(*self.stage.bank_login()) as publisher:
            for settlement in read_settlements(report, path.name):
                for event_id, data in as_events(settlement):
                    event = clients.event(BANK_ID, event_id, "provider.settled", data)
                    publisher.send(clients.single(event | {"source": f"/banks/{BANK_ID}"}))

    def _report(self, text: str) -> None:
        self.display.report(f"{_SHOP}: {text}")

    def _await(self, type_: str, count: int) -> None:
        self.inbox.wait_for(
            lambda: self.inbox.count(type_) >= count,
            what=f"{count} {type_} for {_SHOP}",
            timeout_s=_STEP_SECONDS,
        )


def _shown(amount_minor: int) -> str:
    return f"{money(amount_minor, _CURRENCY)} {_CURRENCY}"
