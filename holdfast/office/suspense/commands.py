"""Operators' commands for statement entries in suspense: `holdfast suspense` and `holdfast book`."""

from typing import Annotated, ClassVar, Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.approval_limits_store import BoundKind
from accounting.actions.command import WARNING, Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.kinds import ActionKind
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from accounting.reconciliation.manual_refund_store import find_refund_fits
from holdfast.office.suspense.actions import (
    CREDIT_ASSIGNED,
    CREDIT_COMBINED,
    CREDIT_SENT_BACK,
    CREDIT_SPLIT,
    DEBIT_DECIDED,
    DEBT_REPAID,
    DIFFERENCE_BOOKED,
    ENTRY_BOOKED,
    MATCH_UNDONE,
    SHORTAGE_ACCEPTED,
)
from workers.payment.statement_entries import splitting, suspense
from workers.payment.statement_entries.part_store import Part
from workers.payment.statement_entries.suspense import Assigned, BookedAs
from workers.payment.statement_entries.suspense_store import find_order_sellers, find_unknown_transfer
from workers.payout.refunds.sending_back import send_credit_back
from workers.payout.transfers.differences import BorneBy, book_difference

_MAX_SPLIT_ORDERS: Final = 500

_OrderOption = Annotated[fields.Order, Option(help="The order that the credit pays.")]


class _EntryCommand(Command):
    """A command about one statement entry."""

    bank: fields.BankArgument
    line: fields.LineArgument
    why: fields.RequiredWhyOption

    @property
    def subject(self) -> str:
        return f"{self.bank}/{self.line}"


class _MatchCommand(_EntryCommand):
    """A command that matches one credit to an order."""

    shop: fields.ShopOption
    order: _OrderOption

    def _report(
        self, context: Context, action: ActionKind, assigned: Assigned, text: str, **amounts: int
    ) -> Result:
        details = {
            "credit_id": assigned.credit_id,
            "shop": self.shop,
            "order": self.order,
            "amount": assigned.amount_minor,
            **amounts,
            "currency": assigned.currency,
        }
        if not assigned.again:
            entry = {"bank": self.bank, "statement_line": self.line}
            context.record(action, f"{self.shop}/{self.order}", details | entry)
        amount = money(assigned.amount_minor, assigned.currency)
        return Result(details | {"again": assigned.again}, f"{amount} of {self.line} {text}")


class AssignCredit(_MatchCommand):
    """
    Match an incoming transfer that has a wrong payment reference to its order.

    Amount and currency must equal the order's. As with an automatic match, the shop receives order.funded,
    and money whose protection period has ended is released to the sellers. A period from funding starts now.
    """

    policy = Policy("suspense assign", Approval.TWO_ABOVE_LIMIT, "an assignment")
    example = "house 6b50d878-0000000001 --shop acme --order o-1 --why 'ticket 4711'"
    button = "match the credit to the order"
    form = Form("Match a credit to an order", name="match")

    def required_approval(self, context: Context) -> str | None:
        context.require_shop(self.shop)
        credit, payment = suspense.lock_assignment(
            context.work, bank_id=self.bank, statement_line=self.line, shop_id=self.shop, order_id=self.order
        )
        if credit.payment_id == payment.payment_id:
            return None
        parts = find_order_sellers(context.connection, self.shop, self.order)
        return context.above_limit(BoundKind.ASSIGNMENTS, self.shop, parts, credit.currency)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        assigned = suspense.assign_credit(
            context.work, bank_id=self.bank, statement_line=self.line, shop_id=self.shop, order_id=self.order
        )
        funds = "already funds" if assigned.again else "funds"
        text = f"{funds} order {self.order} of {self.shop}"
        return self._report(context, CREDIT_ASSIGNED, assigned, text)


class AcceptCredit(_MatchCommand):
    """
    Accept an underpayment or overpayment as the payment for an order.

    An underpayment first reduces the order's unsent refunds, and the rest is taken from the shop's fees. An
    overpayment's surplus stays in suspense under the same entry; send it back with `suspense return`.

    If the bank reverses the whole credit, the shop regains the shortage. A partial reversal takes a surplus
    first: 15.00 of a credit of 110.00 for an order of 100.00 takes the 10.00, and 5.00 from the order. If the
    surplus was already returned, `suspense debit` books that part as your company's cost.

    A refund that is requested after the funding is sent in full, as far as the credit covers it. If a netted
    credit is reversed and the buyer then pays in full, the netted refund fails with order_paid_again: send it
    with `refund retry`.
    """

    policy = Policy("suspense accept", Approval.TWO, "accepting a different amount")
    example = "house 6b50d878-0000000001 --shop acme --order o-1 --why 'ticket 4711'"
    button = "accept the different amount"
    form = Form(
        "Accept a different amount",
        "The credit pays the order. An underpayment first reduces the order's unsent refunds, and the rest is"
        " taken from the shop's fees. An overpayment's surplus stays in suspense.",
    )

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        accepted = suspense.accept_credit(
            context.work, bank_id=self.bank, statement_line=self.line, shop_id=self.shop, order_id=self.order
        )
        short = accepted.short_minor
        netted = accepted.netted_minor
        surplus = accepted.surplus_minor
        rest = f"the shop bears {money(short - netted, accepted.currency)}"
        if surplus:
            rest = f"the surplus of {money(surplus, accepted.currency)} stays in suspense"
        if netted:
            rest = f"{money(netted, accepted.currency)} is netted against unsent refunds, {rest}"
        text = f"is matched to order {self.order} of {self.shop}; {rest}"
        return self._report(
            context, SHORTAGE_ACCEPTED, accepted, text, short=short, netted=netted, surplus=surplus
        )


class CombineCredits(Command):
    """
    Match several incoming transfers to one order.

    If together they fall short of the order's amount, the difference is taken from the shop's fees.

    A refund goes back as one transfer for each credit, newest first: after credits of 60.00 and 40.00, a
    refund of 50.00 is sent as 40.00 and 10.00. It settles when all have settled, and fails when one has
    failed and none is in progress.
    """

    policy = Policy("suspense combine", Approval.TWO, "combining credits")
    example = "house L-17 L-18 --shop acme --order o-1 --why 'ticket 4711'"
    button = "combine the credits"
    form = Form("Combine credits for one order")

    bank: fields.BankArgument
    lines: Annotated[
        list[str], Argument("ENTRY...", "Two or more statement entries, as `suspense list` shows them.")
    ]
    shop: fields.ShopOption
    order: _OrderOption
    why: fields.RequiredWhyOption

    def check(self) -> None:
        if len(set(self.lines)) <= 1:
            raise BadUsage("give at least two statement entries")

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        combined = suspense.combine_credits(
            context.work,
            bank_id=self.bank,
            statement_lines=self.lines,
            shop_id=self.shop,
            order_id=self.order,
        )
        for assigned in combined:
            if not assigned.again:
                details = {
                    "credit_id": assigned.credit_id,
                    "bank": self.bank,
                    "amount": assigned.amount_minor,
                    "short": assigned.short_minor,
                    "netted": assigned.netted_minor,
                    "currency": assigned.currency,
                }
                context.record(CREDIT_COMBINED, f"{self.shop}/{self.order}", details)
        # The first credit carries the shortage or surplus.
        first = combined[0]
        amount_minor = sum(assigned.amount_minor for assigned in combined)
        return Result(
            {
                "shop": self.shop,
                "order": self.order,
                "amount": amount_minor,
                "short": first.short_minor,
                "netted": first.netted_minor,
                "surplus": first.surplus_minor,
                "currency": first.currency,
                "credits": len(combined),
                "again": first.again,
            },
            f"{len(combined)} credits totalling {money(amount_minor, first.currency)} are matched to order"
            f" {self.order} of {self.shop}",
        )


class _SplittingCommand(_EntryCommand):
    """A command that uses a credit for a shop, and leaves in suspense what it does not need."""

    shop: fields.ShopOption

    def _record_split(self, context: Context, credit_id: UUID, parts: list[Part], currency: str) -> None:
        amounts = ", ".join(money(part.amount_minor, currency) for part in parts)
        context.record(CREDIT_SPLIT, self.subject, {"credit_id": credit_id, "parts": amounts})

    @staticmethod
    def _with_rest(data: dict[str, object], text: str, rest: Part | None, currency: str) -> Result:
        data |= {"currency": currency, "rest": 0, "rest_statement_line": None}
        if rest is None:
            return Result(data, text)
        return Result(
            data | {"rest": rest.amount_minor, "rest_statement_line": rest.statement_line},
            f"{text}; {money(rest.amount_minor, currency)} stays in suspense as {rest.statement_line}",
        )


class SplitCredit(_SplittingCommand):
    """
    Match one incoming transfer to several orders.

    Each order gets its full amount, and what is left stays in suspense. If the bank reverses the transfer,
    every order loses its part.

    The whole transfer must be in suspense. An order's refund is limited to its part, and `suspense undo` puts
    a part back into suspense. After a partial reversal, split a new transfer over the same orders to restore
    them.
    """

    policy = Policy("suspense split", Approval.TWO, "splitting a credit")
    example = "house 6b50d878-0000000001 --shop acme --order o-1 --order o-2 --why 'ticket 4711'"
    button = "split the credit"
    form = Form("Split a credit between orders", labels={"order": "Orders"})

    order: Annotated[
        tuple[fields.Order, ...],
        Option(help="An order that the credit pays; give the option once for each order."),
    ]

    def check(self) -> None:
        if len(set(self.order)) != len(self.order) or not 1 < len(self.order) <= _MAX_SPLIT_ORDERS:
            raise BadUsage(f"give --order for 2 to {_MAX_SPLIT_ORDERS} orders, each once")

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        split = splitting.split_credit(
            context.work, bank_id=self.bank, statement_line=self.line, shop_id=self.shop, order_ids=self.order
        )
        parts = []
        for order, part in split.parts.items():
            parts.append({"order": order, "amount": part.amount_minor, "statement_line": part.statement_line})
            if not split.again:
                details = {"credit_id": part.id, "bank": self.bank, "currency": split.currency}
                context.record(CREDIT_ASSIGNED, f"{self.shop}/{order}", details | parts[-1])
        if not split.again:
            all_parts = [*split.parts.values(), *filter(None, [split.rest])]
            self._record_split(context, split.credit_id, all_parts, split.currency)
        amount_minor = sum(part.amount_minor for part in split.parts.values())
        funds = "already funds" if split.again else "funds"
        return self._with_rest(
            {"shop": self.shop, "amount": amount_minor, "parts": parts, "again": split.again},
            f"{money(amount_minor, split.currency)} of {self.line} {funds}"
            f" {len(parts)} orders of {self.shop}",
            split.rest,
            split.currency,
        )


class RepayDebt(_SplittingCommand):
    """
    Book an incoming transfer as repayment of a seller's debt.

    Any amount above the debt stays in suspense; send it back with `suspense return`.

    The shop gets seller.debt_paid. If the bank reverses the transfer, `suspense debit` restores the debt
    (seller.debt_incurred), and repays it from what is withdrawable.
    """

    policy = Policy("suspense repay", Approval.TWO, "booking a repayment")
    example = "house 6b50d878-0000000001 --shop acme --seller s-1 --why 'ticket 4711'"
    button = "repay the seller's debt"
    form = Form(
        "Repay a seller's debt",
        "The credit reduces the seller's debt. Any amount above the debt stays in suspense.",
    )

    seller: Annotated[fields.Seller, Option(help="The seller whose debt the credit pays.")]

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        repaid = splitting.repay_debt(
            context.work,
            bank_id=self.bank,
            statement_line=self.line,
            shop_id=self.shop,
            seller_id=self.seller,
        )
        part = repaid.part
        currency = repaid.currency
        details: dict[str, object] = {"credit_id": part.id, "shop": self.shop, "seller": self.seller}
        details |= {"amount": part.amount_minor, "owed": repaid.owed_minor, "currency": currency}
        if not repaid.again:
            entry = {"bank": self.bank, "statement_line": part.statement_line}
            context.record(DEBT_REPAID, f"{self.shop}/{self.seller}", details | entry)
        if repaid.rest is not None:
            self._record_split(context, repaid.credit_id, [part, repaid.rest], currency)
        repays = "already repays" if repaid.again else "repays"
        return self._with_rest(
            details | {"again": repaid.again},
            f"{money(part.amount_minor, currency)} of {self.line} {repays} the debt"
            f" of {self.seller}, who now owes {money(repaid.owed_minor, currency)}",
            repaid.rest,
            currency,
        )


class ReturnCredit(_EntryCommand):
    """
    Send an unmatched incoming transfer, or an overpayment's surplus, back to the payer.

    Repeat the command to see the return's status. If the bank rejects it, the money goes back to suspense.
    """

    policy = Policy("suspense return", Approval.TWO, "returning a credit")
    example = "house 6b50d878-0000000001 --why 'ticket 4711'"
    button = "send the credit back"
    form = Form("Return a credit", "The money goes back to the account it came from.", name="return")

    def execute(self, context: Context) -> Result:
        sent = send_credit_back(context.work, bank_id=self.bank, statement_line=self.line)
        details = {
            "credit_id": sent.credit_id,
            "end_to_end_id": sent.end_to_end_id,
            "amount": sent.amount_minor,
            "currency": sent.currency,
            "state": sent.state,
        }
        if not sent.again:
            context.record(CREDIT_SENT_BACK, self.subject, details)
        what = f"is already {sent.state}" if sent.again else "is being returned to the payer"
        amount = money(sent.amount_minor, sent.currency)
        return Result(details | {"again": sent.again}, f"{amount} of {self.line} {what}")


class UndoMatch(_EntryCommand):
    """
    Undo the match of an incoming transfer to the wrong order.

    This is refused once any of the order's money has been released, refunded or charged back. All of the
    order's transfers go back to suspense, and none is matched to that order again automatically.
    """

    policy = Policy("suspense undo", Approval.TWO, "undoing a match")
    example = "house 6b50d878-0000000001 --why 'ticket 4711'"
    button = "undo the match"
    form = Form("Undo a match")

    def execute(self, context: Context) -> Result:
        undone = suspense.undo_match(context.work, bank_id=self.bank, statement_line=self.line)
        details = {
            "shop": undone.shop_id,
            "order": undone.order_id,
            "amount": undone.amount_minor,
            "currency": undone.currency,
            "credits": len(undone.credit_ids),
        }
        context.record(MATCH_UNDONE, self.subject, details)
        return Result(
            details,
            f"order {undone.order_id} of {undone.shop_id} is no longer funded; its credits are back in"
            " suspense",
        )


class ResolveDebit(_EntryCommand):
    """
    Match a debit on the bank statement to the incoming transfer that it reverses.

    The debit is then booked as a full or partial chargeback. With --no-reversal it stays in suspense, but no
    longer blocks orders that have its reference.
    """

    policy = Policy("suspense debit", Approval.TWO, "resolving a debit")
    example = "house 6b50d878-0000000002 --reverses 6b50d878-0000000001 --why 'ticket 4711'"
    button = "resolve the debit"
    form = Form(
        "Match a debit to the credit that it reverses",
        labels={"takes_back": "Reversed entry", "nothing": "No reversal"},
    )

    takes_back: Annotated[
        fields.ExternalId | None,
        Option(
            "--reverses",
            metavar="ENTRY",
            help="The statement entry of the incoming transfer that it reverses.",
        ),
    ] = None
    nothing: Annotated[bool, Option("--no-reversal", help="The debit is not a reversal.")] = False

    def check(self) -> None:
        if (self.takes_back is not None) == self.nothing:
            raise BadUsage("give --reverses ENTRY or --no-reversal")

    def execute(self, context: Context) -> Result:
        decided = suspense.decide_debit(
            context.work, bank_id=self.bank, statement_line=self.line, takes_back=self.takes_back
        )
        details = {
            "debit_id": decided.debit_id,
            "takes_back": self.takes_back,
            "amount": decided.amount_minor,
            "currency": decided.currency,
        }
        what = "no credit" if self.takes_back is None else f"credit {self.takes_back}"
        text = [f"{money(decided.amount_minor, decided.currency)} of {self.line} reverses {what}"]
        if decided.cost_minor:
            details["cost"] = decided.cost_minor
            cost = money(decided.cost_minor, decided.currency)
            text.append(f"{cost} of that had already been returned, and is booked as an operating cost")
        if not decided.again:
            # Also a cost of 0, so that an approval fails if there is one by then.
            context.record(DEBIT_DECIDED, self.subject, details | {"cost": decided.cost_minor})
        return Result(details | {"again": decided.again}, text)


def _booking(word: str) -> Policy:
    return Policy(f"book {word}", Approval.TWO, "booking a statement entry")


class _BookEntry(_EntryCommand):
    """A command that books an entry in the operator's own books."""

    category: ClassVar[BookedAs]

    def facts(self, connection: Connection) -> Facts:
        fits = [fit for fit in find_refund_fits(connection, lines=[self.line]) if fit.bank_id == self.bank]
        if not fits:
            return []
        warning = (
            f"This debit has the amount of the refund of order {fits[0].order_id}. If it paid that buyer,"
            " match it to the refund instead."
        )
        return [(WARNING, warning)]

    def _check_entry(self, connection: Connection) -> None:
        """Raise `CommandFailed` if the entry, which is locked, may not be booked in this category."""

    def execute(self, context: Context) -> Result:
        category = self.category
        booked = suspense.book_entry(context.work, bank_id=self.bank, statement_line=self.line, as_=category)
        details = {"as": category.value, "amount": booked.amount_minor, "currency": booked.currency}
        if not booked.again:
            self._check_entry(context.connection)
            context.record(ENTRY_BOOKED, self.subject, details | {"line_id": booked.line_id})
        amount = money(booked.amount_minor, booked.currency)
        way = "received" if booked.is_credit else "paid"
        warning = None
        if category is BookedAs.WRITE_OFF and booked.transfer_id is not None:
            warning = (
                f"this is the debit of transfer {booked.transfer_id}. A write-off charges no seller and rules"
                " out an import: if a seller owes this money, `holdfast clawback add` must charge it, once"
            )
        return Result(
            details | {"bank": self.bank, "statement_line": self.line, "again": booked.again},
            f"{amount} {way} is booked as {category.replace('_', ' ')}",
            warning=warning,
        )


class BookCharge(_BookEntry):
    """Book a statement entry as a bank charge."""

    policy = _booking("charge")
    example = "house 6b50d878-0000000003 --why 'ticket 4711'"
    button = "book the charge"
    form = Form("Book a bank charge")
    category = BookedAs.CHARGE


class BookInterest(_BookEntry):
    """Book a statement entry as interest paid or received."""

    policy = _booking("interest")
    example = "house 6b50d878-0000000003 --why 'ticket 4711'"
    button = "book the interest"
    form = Form("Book interest")
    category = BookedAs.INTEREST


class WriteOffEntry(_BookEntry):
    """
    Write off an unmatched statement entry as your own loss or income.

    It refuses the debit of an unknown transfer, which may be a payout that a restore has lost.
    """

    policy = _booking("write-off")
    example = "house 6b50d878-0000000003 --why 'ticket 4711'"
    button = "write the entry off"
    form = Form("Write off an entry", labels={"no_payout": "It is no payout to a seller"})
    category = BookedAs.WRITE_OFF

    no_payout: Annotated[
        bool, Option("--no-payout", help="The bank has confirmed that this unknown transfer paid no seller.")
    ] = False

    def facts(self, connection: Connection) -> Facts:
        facts = super().facts(connection)
        if transfer_id := find_unknown_transfer(connection, self.bank, self.line):
            warning = (
                f"This debit names the unknown transfer {transfer_id}. If that paid a seller, a write-off"
                " lets them withdraw the same money again."
            )
            facts.append((WARNING, warning))
        return facts

    def _check_entry(self, connection: Connection) -> None:
        transfer_id = find_unknown_transfer(connection, self.bank, self.line)
        if transfer_id is not None and not self.no_payout:
            raise CommandFailed(
                f"entry {self.line} is the debit of the unknown transfer {transfer_id}. If that is a lost"
                " payout, its seller could withdraw the same money again: book it with `holdfast recover"
                f" import payout` and --transfer {transfer_id}. If the bank confirms that it paid no seller,"
                " add --no-payout"
            )


class BookFunding(_BookEntry):
    """Book a statement entry as funds that your company pays in or withdraws, such as its buffer."""

    policy = _booking("funding")
    example = "house 6b50d878-0000000003 --why 'ticket 4711'"
    button = "book the funding"
    form = Form("Book company funds")
    category = BookedAs.FUNDING


class BookDifference(_BookEntry):
    """
    Book a statement entry as an unexplained difference.

    Also use it when the bank returns a payout with less than was sent; --borne-by says who covers the missing
    amount. If the bank sends no statement entries, give the payout's end-to-end id as ENTRY.
    """

    policy = _booking("difference")
    example = "house 6b50d878-0000000003 --why 'ticket 4711'"
    button = "book the difference"
    form = Form(
        "Book a difference",
        "Book an unexplained difference, or a payout that the bank returned with less than was sent.",
    )
    category = BookedAs.DIFFERENCE

    borne_by: Annotated[
        BorneBy | None, Option(help="Who covers the missing amount, if a payout came back incomplete.")
    ] = None

    def execute(self, context: Context) -> Result:
        booked = book_difference(
            context.work, bank_id=self.bank, statement_line=self.line, borne_by=self.borne_by
        )
        if booked is None:
            if self.borne_by is not None:
                raise CommandFailed(f"entry {self.line} is not the return of a seller's payout")
            return super().execute(context)
        amount = {"amount": booked.amount_minor, "currency": booked.currency}
        if not booked.again:
            details = {"payout_id": booked.payout_id, "borne_by": self.borne_by, **amount}
            context.record(DIFFERENCE_BOOKED, self.subject, details)
        return Result(
            {"as": self.category.value, **amount, "borne_by": booked.borne_by, "again": booked.again},
            f"{money(booked.amount_minor, booked.currency)} of the payout "
            + (f"is borne by the {booked.borne_by}" if booked.borne_by else "is returned to the seller"),
        )
