"""A shop with a seller page, and short ways to give its sellers a history in euros."""

from sqlalchemy import text

from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, order_paid
from tests.workflow_support.links import add_link, enable_page

SECOND_ACCOUNT = {"type": "iban", "iban": "NL91ABNA0417164300", "holder_name": "Ada Seller"}


class Bank(ScriptedBank):
    """Gives every transfer the current `answer`."""

    answer = SETTLED

    def submit(self, instruction):
        self.submitted.append(instruction)
        return self.answer


class Market:
    """The harness must have a `Bank`. The shop's fee is 5%."""

    def __init__(self, harness):
        self.harness = harness
        self.shop = harness.a_shop(protection_days=7, fee_bps=500)
        self.platform = harness.platform(self.shop)
        harness.execute("UPDATE shops SET page_name = 'Acme Market' WHERE shop_id = :shop", shop=self.shop)
        enable_page(harness, self.shop)

    def enrol(self, seller, **more):
        self.harness.send_seller_requests(self.platform.enrols(seller, **more))
        return seller

    def link(self, seller, **changes):
        return add_link(self.harness, self.shop, seller, **changes)

    def sell(self, seller, amount, order_id=None, *, currency="EUR"):
        """Release an order; the seller gets 95% of `amount`."""
        return self.harness.released_order(
            self.shop, splits={seller: amount}, currency=currency, order_id=order_id or fresh("o")
        )

    def backdate(self, order, released_at):
        """Move a released order of one seller into the past."""
        with begin_without_triggers(self.harness.engine) as connection:
            connection.execute(
                text("""
                    WITH shift AS (
                        SELECT hold_id, credit_id, released_at - :at AS by
                        FROM holds JOIN bank_credits USING (payment_id)
                        WHERE (shop_id, order_id) = (:shop, :order)
                    ),
                    posted AS (
                        UPDATE postings SET booked_at = booked_at - by FROM shift
                        WHERE cause_id IN (hold_id, credit_id)
                    )
                    UPDATE holds
                    SET held_at = held_at - by, release_at = release_at - by, released_at = released_at - by
                    FROM shift WHERE holds.hold_id = shift.hold_id
                """),
                {"shop": self.shop, "order": order["order_id"], "at": released_at},
            )

    def hold(self, seller, amount, order_id=None, *, left="2 days", is_paid=True):
        order = order_data(splits={seller: amount}, currency="EUR", order_id=order_id or fresh("o"))
        self.harness.send_orders(order_paid(self.shop, order))
        if is_paid:
            self.harness.send_bank_events(bank_credited(credit_data(order)))
        self.harness.pass_protection(self.shop, order["order_id"], but_for=left)
        return order

    def withdraw(self, seller, amount, *, bank=SETTLED, withdrawal_id=None, **more):
        withdrawal_id = withdrawal_id or fresh("w")
        self.harness.bank.answer = bank
        request = self.platform.withdraws(seller, amount, currency="EUR", withdrawal_id=withdrawal_id, **more)
        self.harness.seller_withdraws(request)
        return withdrawal_id

    def limit(self, seller, per_withdrawal):
        self.harness.execute(
            "INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor)"
            " VALUES (:shop, 'seller', :seller, 'EUR', :most)",
            shop=self.shop,
            seller=seller,
            most=per_withdrawal,
        )

    def set_terms(self, seller, *, minimum, holdback):
        self.harness.execute(
            "INSERT INTO withdrawal_terms VALUES (:shop, :seller, 'EUR', :minimum, :holdback)",
            shop=self.shop,
            seller=seller,
            minimum=minimum,
            holdback=holdback,
        )
