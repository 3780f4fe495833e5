"""A shop with one outgoing transfer of each kind, paid through the ISO 20022 connector."""

import json
from dataclasses import replace

from pydantic import SecretStr

from accounting.actions.fields import InputFile
from accounting.audit.run import CHECKS
from banks.iso20022.formats.pain001 import read_payment_file
from holdfast.office.payouts.destination_commands import AddShopDestination
from holdfast.office.payouts.platform_payout_commands import ApproveShopPayout, ProposeShopPayout
from holdfast.office.sellers.password_commands import ResetPassword
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.suspense.commands import CombineCredits, ReturnCredit
from tests.workflow_support import iso_files as iso
from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.iso_connector import http_bank
from workers.payment.statement_entries import handlers as payment
from workers.payout.gate.store import find_open_transfers
from workers.payout.transfers.platform_cover import check_after_losses

# Each transfer is known by its amount, in the bank's files as here.
WITHDRAWAL = 5_000
OTHER_WITHDRAWAL = 4_000
SHOP_PAYOUT = 300
REFUND = 2_000
CREDIT_RETURN = 700
# A refund of an order that two credits paid is split when it is submitted.
SPLIT_REFUND = 1_500
REFUND_PARTS = {600, 900}
OF_SHOP = {WITHDRAWAL, OTHER_WITHDRAWAL, SHOP_PAYOUT, REFUND, *REFUND_PARTS}
EVERYTHING = OF_SHOP | {CREDIT_RETURN}
_SUBMISSIONS = {"submit_transfer", "submit_refund", "send_credit_back"}
_AUDITED = {
    "nothing_left_to_unverified_sellers",
    "nothing_left_to_frozen_sellers",
    "reviews_had_two_names",
    "payouts_follow_the_bank",
    "transfers_are_asked_for",
    "removed_destinations_are_unused",
    "debts_are_repaid_by_what_came_back",
    "every_fact_has_its_event",
}


class Market:
    """Workers and a connector on one database. Submissions are kept back until `submit`."""

    def __init__(self, harness, connector):
        self.harness = harness
        self.connector = connector
        self.connect()
        self.shop = harness.a_shop(fee_bps=1_000)
        self.platform = harness.platform(self.shop)
        self.run(UpdateShop(shop=self.shop, verification="required"))
        self._submissions = []
        self.seller, self.order = self.a_seller(10_000)

    def connect(self):
        """Let the workers call the connector's HTTP interface, in this process."""
        bank = http_bank(self.connector)
        self.harness.transfer_tools = replace(self.harness.transfer_tools, bank=bank, arrival_seconds=0)

    def restart_connector(self):
        self.connector.restart()
        self.connect()

    def run(self, command, operator="ada"):
        return execute(self.harness, command, operator=operator, encryption_key=SecretStr(ENCRYPTION_KEY))

    def by_two(self, command):
        return [self.run(command, operator) for operator in ("ada", "ben")][-1]

    def a_seller(self, price):
        seller = self.harness.a_seller(self.platform)
        self.harness.send_seller_requests(self.platform.verdict(seller))
        return seller, self.harness.released_order(self.shop, splits={seller: price}, currency="EUR")

    def withdraw(self, amount=WITHDRAWAL, seller=None):
        request = self.platform.withdraws(
            seller or self.seller, amount, currency="EUR", withdrawal_id=f"w-{amount}"
        )
        self.harness.book_withdrawals(request)
        self.settle()

    def review(self, verdict, amount=WITHDRAWAL, **options):
        return verdict(shop=self.shop, withdrawal=f"w-{amount}", why="x", **options)

    def with_every_kind(self):
        harness = self.harness
        (other, _) = self.a_seller(10_000)
        self.refunded, in_parts = (
            order_data(splits={self.seller: amount}, currency="EUR") for amount in (REFUND, SPLIT_REFUND)
        )
        self.stray = order_data(splits={self.seller: CREDIT_RETURN}, currency="EUR")
        paid_in = [
            (self.refunded, REFUND),
            *((in_parts, amount) for amount in REFUND_PARTS),
            (self.stray, CREDIT_RETURN),
        ]
        entries = [iso.Entry(f"{minor / 100:.2f}", servicer_reference=fresh("r")) for _, minor in paid_in]
        self.connector.receive("day.xml", iso.statement(entries, closing="42.00"))
        lines = {line["amount"]: line["statement_line"] for line in self.connector.emitted()}
        harness.send_orders(order_paid(self.shop, self.refunded), order_paid(self.shop, in_parts))
        for order, minor in paid_in:
            credit = credit_data(order, amount=minor, statement_line=lines[minor])
            harness.send_bank_events(bank_credited(credit, bank="haus"))
        parts = [lines[amount] for amount in REFUND_PARTS]
        self.run(
            CombineCredits(bank="haus", lines=parts, shop=self.shop, order=in_parts["order_id"], why="x")
        )
        self.settle()
        self.run(ReturnCredit(bank="haus", line=lines[CREDIT_RETURN], why="x"))
        for order in (self.refunded, in_parts):
            harness.receive_escrow_events(refund_requested(self.shop, order, {self.seller: order["amount"]}))
        self.withdraw()
        self.withdraw(OTHER_WITHDRAWAL, other)
        self.pay_shop()
        self.settle()
        return self

    def pay_shop(self):
        account = json.dumps({"type": "iban", "iban": iso.BUYERS, "holder_name": "The Shop"})
        about = {"shop": self.shop, "why": "x"}
        self.run(AddShopDestination(**about, destination="own", file=InputFile("own.json", account)))
        terms = {"source": "fees", "amount": "3.00 EUR", "destination": "own"}
        self.run(ProposeShopPayout(**about, reference="fees", **terms))
        self.run(ApproveShopPayout(**about, reference="fees"), "ben")

    def settle(self):
        """Handle all commands but submissions."""
        harness = self.harness
        while harness.commands:
            row = harness.commands.pop(0)
            self._submissions.append(row) if row.command in _SUBMISSIONS else harness.handle(row)

    def submit(self):
        self.harness.commands += self._submissions
        self._submissions = []
        self.harness.run()

    def run_all(self):
        """Let the workers and the connector do all that they can; return the amounts in the bank's files."""
        self.submit()
        self.connector.write()
        for name in ("check_transfer", "check_refund", "check_credit_return"):
            self.harness.fire_timers(name)
        self.connector.write()
        return self.at_bank()

    def at_bank(self):
        amounts = [
            payment.amount_minor
            for path in self.connector.out()
            for payment in read_payment_file(path).payments
        ]
        assert len(amounts) == len(set(amounts)), "paid twice"
        return set(amounts)

    def charge_back(self, order, bank="sim"):
        payment.receive_bank_events(self.harness.transactions, [bank_debited(debit_data(order), bank=bank)])
        self.settle()
        self.check_after_losses()

    def check_after_losses(self):
        """Run that part of the relay's scan."""
        with self.harness.transactions.begin("scan") as work:
            check_after_losses(work)
        self.settle()

    def reset_password(self):
        request = self.platform.enrols(self.seller, password=fresh("an entirely new one"))
        self.harness.book_seller_requests(request)
        self.settle()
        return self.by_two(ResetPassword(**self.seller_options, event=request.envelope.id))

    @property
    def seller_options(self):
        return {"shop": self.shop, "seller": self.seller, "why": "x"}

    def money(self):
        accounts = balance(self.harness.engine, self.shop, self.seller, currency="EUR")
        return {name: accounts[name] for name in ("available", "in_payout", "receivable") if name in accounts}

    def failures(self):
        failed = [event for event in self.harness.emitted if event.type in {"payout.failed", "refund.failed"}]
        return [event.data["reason"] for event in failed]

    def open_transfers(self):
        with self.harness.engine.connect() as connection:
            return {transfer.amount: transfer for transfer in find_open_transfers(connection, self.shop)}

    def violations(self):
        checks = [
            f"SELECT '{check.name}', example FROM ({check.statement}) AS c WHERE broken IS NOT FALSE"
            for check in CHECKS
            if check.name in _AUDITED
        ]
        assert len(checks) == len(_AUDITED)
        return self.harness.execute(" UNION ALL ".join(checks))
