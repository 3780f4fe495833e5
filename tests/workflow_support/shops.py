"""The shop of handler tests. `outsider.Shop` drives a running system instead."""

from functools import cached_property

from accounting.safeguarding.store import read_requirement
from holdfast.office.shops.terms.commands import UpdateShop
from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.days import today
from tests.workflow_support.events import bank_credited, bank_debited, fresh, order_data, order_paid
from workers.query.records.status import find_order_statuses


def start_periods_at_delivery(harness, shop_id, **terms):
    """A period starts at delivery, which is due in 30 days; the shop can postpone that by 180."""
    execute(harness, UpdateShop(shop=shop_id, period_starts="delivery", postpone_days=180, **terms))


class HandlerShop:
    """A new shop whose buyers pay by transfer. `on_entries` is added to every bank entry."""

    def __init__(self, harness, *, currency="CNY", on_entries=None, **terms):
        self.harness = harness
        self.currency = currency
        self.on_entries = on_entries or {}
        self.id = harness.a_shop(**terms)

    @cached_property
    def platform(self):
        return self.harness.platform(self.id)

    def order_data(self, amount=10_000, **changes):
        return order_data(**{"splits": {"s-1": amount}, "currency": self.currency} | changes)

    def order(self, amount=10_000, **changes):
        order = self.order_data(amount, **changes)
        self.harness.send_orders(order_paid(self.id, order))
        return order

    def sell(self, **splits):
        return self.harness.released_order(self.id, splits=splits, currency=self.currency)

    def enrol(self, *sellers):
        self.harness.send_seller_requests(*map(self.platform.enrols, sellers))

    def pay_out(self, seller, amount):
        self.harness.seller_withdraws(self.platform.withdraws(seller, amount, currency=self.currency))
        self.harness.fire_timers("check_transfer")

    def has(self, seller):
        """Return a seller's withdrawable balance, less their debt."""
        own = balance(self.harness.engine, self.id, seller, currency=self.currency)
        assert not (own.get("available") and own.get("receivable"))
        return own.get("available", 0) + own.get("receivable", 0)

    def command(self, command):
        result = execute(self.harness, command)
        self.harness.run()
        return result

    def entry(self, amount, reference="", **more):
        """Book a credit, or a debit if the amount is negative; return its statement entry."""
        data = {"bank_reference": reference, "amount": abs(amount), "currency": self.currency}
        data |= {
            "booked_at": f"{today()}T00:00:00Z",
            "statement_line": fresh("line"),
            **self.on_entries,
            **more,
        }
        self.harness.send_bank_events(
            bank_credited(data) if amount > 0 else bank_debited(data | {"reason": "recalled"})
        )
        self.harness.fire_timers("match_credits")
        return data["statement_line"]

    def release(self, *orders):
        for order in orders:
            self.harness.pass_protection(self.id, order["order_id"])
        ids = [order["order_id"] for order in orders]
        if holds := self.harness.execute("SELECT hold_id FROM holds WHERE order_id = ANY(:ids)", ids=ids):
            self.harness.release(*(row.hold_id for row in holds))
        self.harness.run()

    def credited(self, *orders):
        query = """
            SELECT CASE WHEN funded_at IS NULL THEN 0 ELSE amount_minor - missing_minor END
            FROM payments WHERE order_id = :order
        """
        return [self.harness.value(query, order=order["order_id"]) for order in orders]

    def why(self, order):
        with self.harness.engine.connect() as connection:
            [status] = find_order_statuses(connection, [(self.id, order["order_id"])]).values()
        return status.why

    def balances(self):
        """Return the shop's accounts that are not 0; credit balances are positive."""
        rows = self.harness.execute(
            "SELECT account, sum(net_minor) FROM balance_lines WHERE shop_id = :shop GROUP BY 1", shop=self.id
        )
        return {account: int(minor) for account, minor in rows if minor}

    def surplus(self, day=None):
        """Return the currency's cash less the safeguarding requirement."""
        cash = self.harness.value(
            "SELECT coalesce(-sum(net_minor), 0) FROM balance_lines"
            " WHERE (account, currency) = ('bank_cash', :c)",
            c=self.currency,
        )
        with self.harness.engine.connect() as connection:
            return cash - read_requirement(connection, self.currency, day or today()).minor
