"""Manual clawbacks (`claims`): operators book them, idempotently by name, and undo them."""

import json
from datetime import UTC, datetime
from hashlib import sha256
from typing import Annotated
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.approval_limits_store import BoundKind
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money, required_currency
from accounting.errors import CommandFailed
from accounting.journal.balances import read_seller_balances
from accounting.journal.debts import lock_debts
from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from accounting.journal.postings import SellerCurrency
from holdfast.office.sellers.actions import CLAWBACK_ADDED, CLAWBACK_REVERSED
from ledger.ids import key_id
from workers.escrow.clawbacks import store
from workers.escrow.clawbacks.booking import make_clawbacks, return_clawbacks
from workers.escrow.clawbacks.store import ActiveClawback, BookedClawback, Clawback, SellerHold


class AddClawback(Command):
    """
    Debit money that was already released to a seller, and credit it to the shop.

    Whatever the seller's available balance does not cover becomes debt, which later sales pay off.

    With --order, the order's clawbacks and chargebacks total at most the seller's share, net of refunds and
    the fee. The clawback returns no commission, and undoing it does not divide the order's other debits anew.

    Repeating a clawback moves no money. It counts as a repeat if it has the same --id; without --id, the same
    order and seller; without either, the same arguments on the same UTC day.
    """

    policy = Policy("claim add", Approval.TWO_ABOVE_LIMIT, "a clawback")
    example = "--shop acme --seller s-1 --order o-1 --amount '10.50 EUR' --why 'ticket 4711'"
    button = "claw back the money"
    # The default id has the date of the approval.
    may_change = frozenset({"claim_id", "id"})
    form = Form(
        "Claw back money",
        "The amount is taken from the seller's withdrawable balance, and any rest becomes a debt. Naming an"
        " order limits it to what the seller got for that order.",
        name="clawback",
        omit=("name",),
    )

    shop: fields.ShopOption
    seller: Annotated[fields.Seller, Option(help="The seller who owes the money.")]
    amount: Annotated[fields.PositiveAmount, fields.amount_option("The amount to recover.")]
    currency: fields.AmountCurrencyOption = None
    order: Annotated[fields.Order | None, Option(help="An order's id.")] = None
    name: Annotated[
        fields.ExternalId | None, Option("--id", help="Your idempotency key for this clawback.")
    ] = None
    why: fields.RequiredWhyOption

    def check(self) -> None:
        required_currency(self.currency, self.amount)

    @property
    def key(self) -> SellerCurrency:
        return SellerCurrency(self.shop, self.seller, required_currency(self.currency, self.amount))

    def identity(self, now: datetime) -> tuple[UUID, str | None]:
        """Derive the id and the name, so that repeating the command yields the same clawback."""
        name = self.name
        if name is None and self.order is not None:
            return key_id("claim_of_order", self.shop, self.order, self.seller), None
        if name is None:
            content = json.dumps([self.shop, self.seller, self.amount.minor, self.key.currency, self.why])
            name = f"{now.astimezone(UTC):%Y-%m-%d}-{sha256(content.encode()).hexdigest()[:16]}"
        return key_id("claim", self.shop, name), name

    def facts(self, connection: Connection) -> Facts:
        currency = self.key.currency
        balances = read_seller_balances(connection, self.shop, {self.seller})
        available, owed = next(
            ((balance.available, balance.owed) for balance in balances if balance.currency == currency),
            (0, 0),
        )
        taken = min(available, self.amount.minor)
        return [
            ("Available now", money(available, currency)),
            ("Debt now", money(owed, currency)),
            ("Available afterwards", money(available - taken, currency)),
            ("Debt afterwards", money(owed + self.amount.minor - taken, currency)),
        ]

    def required_approval(self, context: Context) -> str | None:
        claim_id, _ = self.identity(context.now)
        if store.find_clawback(context.connection, claim_id) is not None:
            return None
        parts = {self.seller: self.amount.minor}
        return context.above_limit(BoundKind.CLAWBACKS, self.shop, parts, self.key.currency)

    def execute(self, context: Context) -> Result:
        connection = context.work.connection
        key = self.key
        currency = self.key.currency
        context.require_shop(self.shop)
        claim_id, name = self.identity(context.now)
        hold = self._lock_hold(connection)
        owed_minor = lock_debts(connection, [key])[key]
        booked = store.find_clawback(connection, claim_id)
        again = booked is not None
        details = {"claim_id": claim_id, "id": name, "order_id": self.order}
        amount = {"amount": self.amount.minor, "currency": currency}
        if booked is None:
            # A refund or a chargeback since the proposal may have taken the same money.
            share = {} if hold is None else {"share": store.find_unrecovered_share(connection, hold.hold_id)}
            booked = self._book(context, claim_id, name, hold)
            owed_minor = int(booked.owed_minor)
            context.record(CLAWBACK_ADDED, f"{self.shop}/{self.seller}", details | amount | share)
        else:
            self._refuse_other_content(booked, name)
        what = f"{money(self.amount.minor, currency)} from seller {self.seller} of {self.shop}"
        label = f"{claim_id} (id {name})" if name else claim_id
        outcome = {"taken": booked.taken_minor, "owed": owed_minor, "again": again}
        return Result(
            {**details, "shop": self.shop, "seller": self.seller, **amount, **outcome},
            f"the clawback of {what} is already booked as {label}; no money was moved"
            if again
            else f"clawed back {what}: {label}; the seller now owes {money(owed_minor, currency)}",
        )

    def _lock_hold(self, connection: Connection) -> SellerHold | None:
        """Lock the seller's hold, as a chargeback does, so that each sees the other's clawback."""
        if self.order is None:
            return None
        hold = store.lock_seller_hold(connection, self.shop, self.order, self.seller)
        if hold is None:
            raise CommandFailed(f"order {self.order} of shop {self.shop} has no seller {self.seller}")
        if hold.currency != self.key.currency:
            raise CommandFailed(f"order {self.order} is in {hold.currency}, not in {self.key.currency}")
        return hold

    def _book(
        self, context: Context, claim_id: UUID, name: str | None, hold: SellerHold | None
    ) -> BookedClawback:
        self._refuse_unknown_seller(context.connection)
        if hold is not None:
            self._refuse_more_than_received(context.connection, hold)
        clawback = Clawback(
            claim_id=claim_id,
            shop_id=self.shop,
            seller_id=self.seller,
            currency=self.key.currency,
            amount_minor=self.amount.minor,
            cause="operator",
            reason=self.why,
            hold_id=None if hold is None else hold.hold_id,
            order_id=self.order,
            name=name,
            operator=context.operator,
            second_operator=context.approver,
        )
        make_clawbacks(context.work, [clawback])
        booked = store.find_clawback(context.connection, claim_id)
        if booked is None:
            raise RuntimeError("the clawback was booked but cannot be read back")
        return booked

    def _refuse_unknown_seller(self, connection: Connection) -> None:
        """Refuse an unknown seller, or a currency other than those that the seller has had money in."""
        currencies = store.find_seller_currencies(connection, self.shop, self.seller)
        if currencies and self.key.currency not in currencies:
            raise CommandFailed(
                f"seller {self.seller} of shop {self.shop} has {', '.join(currencies)} only,"
                f" and no {self.key.currency}"
            )
        if not currencies and not store.is_enrolled(connection, self.shop, self.seller):
            raise CommandFailed(f"shop {self.shop} has no seller {self.seller}")

    def _refuse_more_than_received(self, connection: Connection, hold: SellerHold) -> None:
        """Refuse a clawback above what the seller has left from the hold, or on a charged-back order."""
        remedy = "To claw back more, use --id without --order"
        if hold.charged_back:
            raise CommandFailed(
                f"order {self.order} was charged back, so its released money is clawed back automatically."
                f" {remedy}"
            )
        most = store.find_unrecovered_share(connection, hold.hold_id)
        if self.amount.minor > most:
            raise CommandFailed(
                f"cannot claw back {money(self.amount.minor, hold.currency)}: seller {self.seller} has"
                f" {money(most, hold.currency)} from order {self.order} after refunds, the fee and other"
                f" clawbacks. {remedy}"
            )

    def _refuse_other_content(self, known: BookedClawback, name: str | None) -> None:
        label = name or f"of order {self.order}"
        if known.returned_at is not None:
            raise CommandFailed(f"clawback {label} was undone; use a different --id for a new one")
        if (known.key, known.amount_minor, known.order_id) != (self.key, self.amount.minor, self.order):
            raise CommandFailed(
                f"clawback {label} already exists with different details:"
                f" {money(known.amount_minor, known.currency)} from seller {known.seller_id}"
                + (f" for order {known.order_id}" if known.order_id else "")
            )


class UndoClawback(Command):
    """Reverse a `clawback add`: cancel the seller's debt first, and credit the rest."""

    policy = Policy("claim undo", Approval.TWO, "undoing a clawback")
    example = "c-1 --shop acme --why 'ticket 4711'"
    button = "return the money to the seller"
    form = Form("Undo a clawback", "The seller's debt is cancelled first, and the rest is credited.")

    shop: fields.ShopOption
    claim: Annotated[
        fields.ExternalId, Argument("CLAIM", "The clawback's --id, or its id in `clawback list`.")
    ]
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        connection = context.work.connection
        context.require_shop(self.shop)
        found = store.find_named_clawback(connection, self.shop, self.claim)
        if found is None or found.cause != "operator":
            raise CommandFailed(f"shop {self.shop} has no manual clawback {self.claim}")
        if found.hold_id is not None and store.lock_and_check_chargeback(connection, found.hold_id):
            raise CommandFailed(
                f"cannot undo this clawback: order {found.order_id} was charged back, and the clawback covers"
                " the chargeback"
            )
        key = found.key
        amount_minor = found.amount_minor
        lock_platform_balance(connection, self.shop, key.currency)
        owed_minor = lock_debts(connection, [key])[key]
        # Read again after locking: another operator may have undone it meanwhile.
        locked = store.find_clawback(connection, found.claim_id)
        amount = {"amount": amount_minor, "currency": key.currency}
        data = {"claim_id": found.claim_id, "shop": self.shop, "seller": key.seller_id, **amount}
        if locked is None or locked.returned_at is not None:
            return Result(
                data | {"again": True}, f"clawback {self.claim} is already undone; no money was moved"
            )
        balance = find_platform_balance(connection, self.shop, key.currency)
        covered = balance.reversible_minor(seller_owes_minor=owed_minor)
        if amount_minor > covered:
            raise CommandFailed(
                f"cannot reverse {money(amount_minor, key.currency)}: the recovered money of shop"
                f" {self.shop} covers {money(covered, key.currency)}. The rest was paid out, credited to a"
                " seller or covers a loss, and a deposit does not refill it. Unless this seller has been"
                " credited already, repay them from the platform balance instead, with"
                " `holdfast seller credit`"
            )
        active = ActiveClawback(
            claim_id=found.claim_id,
            hold_id=found.hold_id,
            key=key,
            amount_minor=amount_minor,
            fee_minor=found.fee_minor,
            order_id=found.order_id,
        )
        return_clawbacks(context.work, [active])
        context.record(
            CLAWBACK_REVERSED, f"{self.shop}/{key.seller_id}", {"claim_id": found.claim_id, **amount}
        )
        return Result(
            data | {"again": False},
            f"clawback {self.claim} is undone: {money(amount_minor, key.currency)} is returned to seller"
            f" {key.seller_id} of {self.shop}",
        )
