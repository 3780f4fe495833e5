"""The recipes of the manual, and a shop that follows them."""

import json
import re
import shlex

import pytest

from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import an_event, order_paid
from tests.workflow_support.system import CHECKOUT

RECIPES = "shops/recipes.md"
METHODS = pytest.mark.parametrize("method", ["transfer", "card"])


def section(title, page=RECIPES):
    """Return the text under a heading of level 2 or 3, with its subsections."""
    text = (CHECKOUT / "docs" / page).read_text()
    if f"\n### {title}\n" in text:
        return re.split(r"\n###? ", text.split(f"\n### {title}\n")[1])[0]
    return text.split(f"\n## {title}\n")[1].split("\n## ")[0]


def minor(cell):
    return 0 if cell in {"none", "nothing"} else int(cell.replace(".", ""))


def table(title, page=RECIPES):
    """Return the rows of a section's table, without its head."""
    rows = re.findall(r"^\| (.*) \|$", section(title, page), flags=re.MULTILINE)[2:]
    assert rows
    return [row.split(" | ") for row in rows]


class Shop(CardShop):
    """The page's shop `acme`; it keeps track of what its buyers have paid."""

    def __init__(self, harness, method, *, page=RECIPES, **terms):
        super().__init__(harness, **{"currency": "EUR", "fee_bps": 1_000, "refund_days": 14} | terms)
        self.page = page
        self.is_card = method == "card"
        self._paid_minor = 0
        self.gifts = f"{self.id}-gifts"

    def blocks(self, title, language):
        text = section(title, self.page).replace("acme-cards", self.provider).replace("acme", self.id)
        found = re.findall(rf"```{language}\n(.*?)```", text, flags=re.DOTALL)
        return [json.loads(block) for block in found] if language == "json" else found

    def run(self, holdfast, title, *more):
        [command] = self.blocks(title, "console")
        ran = holdfast(*shlex.split(command)[2:], *more)
        self.scan()
        return ran

    def report_order(self, data):
        order = self.order_data(data["amount"])
        if not self.is_card and "provider" not in data:
            del order["provider"], order["provider_reference"]
        order |= data
        assert "order.held" in {event.type for event in self.harness.send_orders(order_paid(self.id, order))}
        return order

    def buy(self, data):
        order = self.report_order(data)
        if self.is_card:
            self.settle(line("payment", order))
        else:
            self.entry(order["amount"], order["bank_reference"])
        self._paid_minor += order["amount"]
        return order

    def send(self, type_, data):
        """Send a request, and return the reason of its rejection, if any."""
        emitted = self.harness.send_buyer_requests(an_event(f"/shops/{self.id}", type_, data))
        self.harness.fire_timers("check_refund")
        return next((event.data["reason"] for event in emitted if event.type.endswith(".rejected")), None)

    def give_back(self, order, type_, data):
        """Send a refund or a resolution, and refund a card payment at the provider."""
        assert self.send(type_, data) is None
        amount = sum(part["amount"] for part in data["refunds"])
        if amount and order.get("provider") == self.provider:
            self.settle(line("refund", order, -amount))
            self._paid_minor -= amount

    def refund(self, order, amount):
        parts = [{"seller_id": "s-1", "amount": amount}]
        data = {"refund_id": f"r-{order['order_id']}", "order_id": order["order_id"], "refunds": parts}
        self.give_back(order, "refund.requested", data)

    def outcome(self, seller="s-1"):
        """Return what buyers have paid in the end, what the seller can withdraw, and the shop's balance."""
        balances = self.balances()
        assert balances.keys() <= {"bank_cash", "available", "fees"}, "some money is still on its way"
        returned = sum(transfer.amount_minor for transfer in self.harness.bank.submitted)
        return self._paid_minor - returned, self.has(seller), balances.get("fees", 0)
