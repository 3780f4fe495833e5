"""The end of `holdfast demo --keep`: work for two operators, and a closed day that reconciles."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from holdfast.sandbox.demo import clients
from holdfast.sandbox.demo.checks import Expectation, check_audit
from holdfast.sandbox.demo.clients import BankClient, Inbox, Publisher
from holdfast.sandbox.demo.display import Display
from holdfast.sandbox.demo.errors import wait_until
from holdfast.sandbox.demo.scenario import DemoOrder, DemoShop, DemoSplit, reference_prefix
from holdfast.sandbox.demo.stage import Stage

# By currency. The card shop registers its own.
CLIENT_ACCOUNTS = {"EUR": "NL41MOCK0000000001", "JPY": "0001-1234567"}
_LIMIT_MINOR = 50_000
_WITHDRAWN_MINOR = 75_000
_UNKNOWN_MINOR = 7_700
_DISPUTED_MINOR = 12_900


@dataclass(frozen=True, slots=True)
class WorkingDay:
    """Continues the story of the shop that has an unpaid order, once its results are checked."""

    shop: DemoShop
    inbox: Inbox
    stage: Stage
    display: Display

    def leave_work(self, publisher: Publisher, bank: BankClient, sealing_key: Mapping[str, str]) -> None:
        """Leave a dispute, two unmatched credits, a withdrawal to review and a proposal to approve."""
        shop = self.shop.shop_id
        currency = self.shop.currency
        seller = self.shop.sellers[-1]
        self._dispute(publisher, bank)
        unpaid = next(order for order in self.shop.orders if not order.credited)
        mistyped = unpaid.bank_reference.replace("0", "O", 1)
        for amount_minor, reference in ((unpaid.amount, mistyped), (_UNKNOWN_MINOR, "INVOICE 77")):
            entry = bank.transfer_in(amount_minor, currency, reference, CLIENT_ACCOUNTS[currency])
        wait_until(lambda: self.stage.has_credit(entry), "the unmatched credits")
        limit = ("--currency", currency, "--per-withdrawal", str(_LIMIT_MINOR))
        self.stage.run("seller", "limits", shop, seller.seller_id, *limit)
        over = replace(self.shop.withdrawals[-1], withdrawal_id="w-90", amount=_WITHDRAWN_MINOR)
        publisher.send(clients.withdrawal_requested(over, sealing_key))
        self._await("withdrawal.pending")
        # Above the local installation's approval limit.
        whose = ("--shop", shop, "--seller", "s-04", "--amount", f"1240.00 {currency}")
        self.stage.ask("clawback", "add", *whose, "--why", "Counterfeit goods, ticket 4711")
        self.display.report(
            "left for you: a withdrawal over its limit, a proposed clawback, two unmatched credits, a dispute"
        )

    def close(self, bank: BankClient) -> list[Expectation]:
        """Close the bank's statements, and check that they cover the client money in every currency."""
        for account in CLIENT_ACCOUNTS.values():
            bank.close_statement(account)
        wait_until(lambda: self.stage.record_today() >= {*CLIENT_ACCOUNTS}, "the day's reconciliation")
        records = self.stage.ask("safeguarding", "--records") or []
        failed = [
            f"`holdfast {name}` fails" for name in ("reconcile", "safeguarding") if not self.stage.ask(name)
        ]
        failed += [
            f"{record['currency']} is {record['verdict']}" for record in records if record["verdict"] != "ok"
        ]
        audit = self.stage.audit()
        return [
            Expectation("today's statements reconcile, and cover the client money in every currency", failed),
            Expectation(
                "a proposal awaits approval", [] if self.stage.ask("proposal", "list") else ["there is none"]
            ),
            check_audit(ok=audit.ok, checks=audit.checks),
        ]

    def _dispute(self, publisher: Publisher, bank: BankClient) -> None:
        """Dispute an order before it is paid, so that it cannot be released first."""
        shop = self.shop.shop_id
        splits = (DemoSplit("s-02", _DISPUTED_MINOR),)
        reference = f"{reference_prefix(shop)}2001"
        order = DemoOrder(
            shop_id=shop,
            order_id="o-2001",
            buyer_id="b-007",
            currency=self.shop.currency,
            splits=splits,
            bank_reference=reference,
            protection_days=None,
        )
        publisher.send(clients.single(clients.order_paid(order)))
        self._await("order.held", order_id=order.order_id)
        dispute = {"dispute_id": "d-1", "order_id": order.order_id, "reason": "The lamp arrived broken"}
        publisher.send(clients.single(clients.event(shop, "dispute", "dispute.opened", dispute)))
        self._await("hold.frozen")
        bank.credit([order])
        self._await("order.funded", order_id=order.order_id)

    def _await(self, type_: str, **fields: str) -> None:
        wait_until(lambda: any(fields.items() <= event.data.items() for event in self.inbox.of(type_)), type_)
