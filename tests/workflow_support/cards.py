"""A shop whose buyers pay by card: its orders, its provider's settlements and the bank's entries for them."""

import hashlib
import json

from accounting.audit.run import run_audit
from holdfast.office.cards.commands import AddProvider, BookDeposit
from schemas.provider_settled import MAX_LINES_PER_PART
from tests.workflow_support.events import an_event, fresh
from tests.workflow_support.shops import HandlerShop
from workers.payment.settlements.handlers import resume_settlements
from workers.query.shops.deposits import find_missing_deposits


def line(kind, order=None, gross=None, fee=0, **changes):
    """Return a line of a report; `order` may be an order's data, whose amount is the default."""
    gross = order["amount"] if gross is None else gross
    data = {"line_id": fresh("txn"), "kind": kind, "gross": gross, "fee": fee, "net": gross - fee}
    return data | ({"reference": order["provider_reference"]} if order else {}) | changes


def parts_of(provider, settlement_id, lines, *, currency="CNY", per_part=MAX_LINES_PER_PART, **changes):
    """Return the data of the `provider.settled` events of one settlement."""
    header = {
        "provider": provider,
        "format": "generic",
        "settlement_id": settlement_id,
        "currency": currency,
        "net": sum(settled["net"] for settled in lines),
        "line_count": len(lines),
        "digest": hashlib.sha256(json.dumps(lines).encode()).hexdigest(),
    }
    return [header | changes | {"lines": lines[at : at + per_part]} for at in range(0, len(lines), per_part)]


def provider_settled(data):
    return an_event("/banks/sim", "provider.settled", data)


def loss_assigned(shop, order, loss_id, shares, **event):
    listed = [{"seller_id": seller_id, "amount": minor} for seller_id, minor in shares.items()]
    data = {"loss_id": loss_id, "order_id": order["order_id"], "shares": listed}
    return an_event(f"/shops/{shop}", "loss.assigned", data, **event)


def loss_withdrawn(shop, order, loss_id, **event):
    data = {"loss_id": loss_id, "order_id": order["order_id"]}
    return an_event(f"/shops/{shop}", "loss.withdrawn", data, **event)


def notice_reported(shop, order, case_id, state, amount, *, shares=None, minute=0, **changes):
    """Return a notice; `state` is, say, "dispute won", and `minute` places it on the provider's clock."""
    kind, outcome = state.split()
    data = {name: order[name] for name in ("provider", "provider_reference", "currency")}
    data |= {"case_id": case_id, "kind": kind, "outcome": outcome, "amount": amount}
    data |= {"occurred_at": f"2026-01-05T10:{minute:02}:00Z"}
    if shares:
        data["shares"] = [{"seller_id": seller_id, "amount": minor} for seller_id, minor in shares.items()]
    return an_event(f"/shops/{shop}", "notice.reported", data | changes)


class CardShop(HandlerShop):
    """A new shop with a provider."""

    def __init__(self, harness, *, payer=None, refund_days=0, **terms):
        super().__init__(harness, **terms)
        self.provider = fresh("psp")
        harness.execute("UPDATE shops SET refund_days = :n WHERE shop_id = :id", n=refund_days, id=self.id)
        self.command(AddProvider(name=self.provider, shop=self.id, format="generic", payer_account=payer))

    def order_data(self, amount=10_000, **changes):
        card = {"provider": self.provider, "provider_reference": fresh("pi")}
        return super().order_data(amount, **card | changes)

    def report(self, *lines, settlement_id=None, **changes):
        """Publish a settlement and return its id."""
        settlement_id = settlement_id or fresh("po")
        parts = parts_of(self.provider, settlement_id, list(lines), currency=self.currency, **changes)
        self.harness.send_bank_events(*map(provider_settled, parts))
        return settlement_id

    def settle(self, *lines):
        """Publish a settlement and pay it; return the statement entry."""
        net = sum(settled["net"] for settled in lines)
        settlement_id = self.report(*lines)
        return self.entry(net, f"PAYOUT {settlement_id}") if net else None

    def deposit(self, amount):
        self.command(BookDeposit(bank="sim", line=self.entry(amount, fresh("deposit")), shop=self.id))

    def assign(self, order, loss_id, shares):
        return self.harness.send_buyer_requests(loss_assigned(self.id, order, loss_id, shares))

    def withdraw(self, order, loss_id):
        return self.harness.send_buyer_requests(loss_withdrawn(self.id, order, loss_id))

    def notify(self, order, *case, **changes):
        return self.harness.send_buyer_requests(notice_reported(self.id, order, *case, **changes))

    def scan(self):
        """Retry open lines, as the relay's overdue scan does."""
        with self.harness.transactions.begin("scan") as work:
            resume_settlements(work, with_lines=True)
        self.harness.run()


def missing_deposit(shop):
    with shop.harness.engine.connect() as connection:
        return sum(deposit.amount for deposit in find_missing_deposits(connection) if deposit.shop == shop.id)


def audit_findings(engine, audit=run_audit):
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        found = {finding.check.name: finding.examples for finding in audit(connection) if not finding.ok}
    # No relay runs here, and `pass_protection` backdates postings.
    found.pop("postings_are_chained_in_time", None)
    # The harness leaves the rows that it collects in the outbox, where they become overdue in a long module.
    found.pop("outbox_is_published", None)
    return found
