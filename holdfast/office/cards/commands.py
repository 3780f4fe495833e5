"""Operators' commands for card payments: `holdfast provider` and `holdfast shop deposit`."""

from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Annotated, ClassVar, Final

from pydantic import AfterValidator, Field

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.cards.order_store import find_orders
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from banks.ibans import check_iban
from holdfast.office.cards.actions import (
    DEPOSIT_BOOKED,
    PROVIDER_ADDED,
    SETTLEMENT_LINE_RESOLVED,
    SETTLEMENT_MATCHED,
)
from holdfast.office.cards.records import read_line_and_order, read_settling_entry
from holdfast.office.shared_records import read_shop
from ledger.accounts import NO_SELLER, AccountKind
from ledger.ids import OrderId, ShopId
from ledger.postings import Posting, PostingKind
from ledger.references import comparable
from schemas.provider_settled import SIGN_OF_KIND, LineKind, ReportFormat
from workers.payment.settlements import review_store, store
from workers.payment.settlements.booking import book_entry, book_match
from workers.payment.settlements.cover import Cover
from workers.payment.settlements.decisions import (
    SettlementMatch,
    decide_lines,
    ways_to_pay,
)
from workers.payment.settlements.handlers import request_booking, resume_settlements
from workers.payment.settlements.records import BankEntry, Provider, Settlement
from workers.payment.settlements.review_store import LineInReview, OffsetLine
from workers.payment.statement_entries.assignments import require_unassigned_debit

# Each line is an action that the approver is shown.
_MAX_LINES_AT_ONCE: Final = 10_000
_TEXT_LENGTHS: Final = range(4, 141)
_UNLIMITED_MINOR: Final = 1 << 100

_ProviderArgument = Annotated[
    str, AfterValidator(fields.check_owner_id), Argument("NAME", "The provider's name, as orders give it.")
]
_SettlementArgument = Annotated[
    fields.ExternalId, Argument("SETTLEMENT", "The settlement's id, as `provider settlements` shows it.")
]


def _check_statement_text(value: str) -> str:
    words = " ".join(value.split())
    if words and not (words.isprintable() and sum(map(str.isalnum, words)) in _TEXT_LENGTHS):
        raise ValueError("must have 4 to 140 letters or digits, such as 'STRIPE TRANSFER'")
    return words


class AddProvider(Command):
    """
    Register a shop's account at a card payment provider, or change its format, paying account or text.

    Each account needs a name of its own, such as acme-stripe.
    """

    policy = Policy("provider add", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS)
    example = "acme-stripe --shop acme --format stripe --payer-account IE29AIBK93115212345678"
    button = "register the provider"
    form = Form("Add or change a payment provider", labels={"name": "Provider"}, page="/bank")

    name: _ProviderArgument
    shop: fields.ShopOption
    format: Annotated[ReportFormat, Option(help="The layout of its settlement reports.")]
    payer_account: Annotated[
        Annotated[fields.ExternalId, AfterValidator(fields.check_text), AfterValidator(check_iban)] | None,
        Option(
            metavar="IBAN",
            help="The account that the provider pays from, to recognise transfers that lack a settlement id.",
        ),
    ] = None
    statement_text: Annotated[
        Annotated[str, AfterValidator(_check_statement_text)] | None,
        Option(
            metavar="TEXT",
            help="Words that the bank shows with its payouts, if they lack both id and account; '' for none.",
        ),
    ] = None

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        before = store.lock_provider(context.connection, self.name)
        if before is not None and before.shop_id != self.shop:
            raise CommandFailed(f"provider {self.name} belongs to shop {before.shop_id}: choose another name")
        after = replace(before or Provider(self.name, self.shop, self.format), format=self.format.value)
        if self.statement_text is not None:
            after = replace(after, statement_text=self.statement_text or None)
        if self.payer_account is not None:
            after = replace(after, payer_account=comparable(self.payer_account))
        if after != before:
            store.write_provider(context.connection, after, is_new=before is None)
            context.record(
                PROVIDER_ADDED, self.name, {"before": before and asdict(before), "after": asdict(after)}
            )
            resume_settlements(context.work)
        return Result(
            {
                "provider": self.name,
                "shop": self.shop,
                "format": after.format,
                "payer_account": after.payer_account,
                "statement_text": after.statement_text,
            },
            f"provider {self.name} of shop {self.shop} is registered, with {after.format} reports",
        )


def _require_provider(context: Context, name: str) -> Provider:
    provider = store.find_providers(context.connection, [name]).get(name)
    if provider is None:
        raise CommandFailed(f"there is no provider {name}: see `holdfast provider list`")
    return provider


def _lock_entry(context: Context, bank_id: str, statement_line: str, shop_id: ShopId) -> BankEntry:
    entry = store.lock_named_entry(context.connection, bank_id, statement_line)
    if entry is None:
        raise CommandFailed(
            f"bank {bank_id} has no unused entry {statement_line} in suspense: see `holdfast suspense list`"
        )
    if entry.amount_minor < 0:
        require_unassigned_debit(context.connection, entry.entry_id)
    if entry.shop_id not in {None, shop_id}:
        raise CommandFailed(
            f"credit {statement_line} belongs to shop {entry.shop_id}, according to its account or reference"
        )
    return entry


class MatchSettlement(Command):
    """
    Match a provider's settlement report to its bank statement entry by hand.

    Omit ENTRY if the provider has paid nothing because negative settlements offset this one exactly. Use
    --from-shop if its payout failed or went to another account, or if it repeats a failed payout that has
    taken its credit.
    """

    policy = Policy("provider match", Approval.TWO, "matching a settlement")
    example = "acme-stripe po_1 2026-11-24/2 --why 'ticket 4711'"
    button = "match the settlement"
    review = Review(records=[read_settling_entry])
    form = Form(
        "Match a settlement to its bank entry",
        "Leave the entry empty if the provider paid nothing because negative settlements offset this one.",
        labels={"name": "Provider"},
    )

    name: _ProviderArgument
    settlement: _SettlementArgument
    line: Annotated[
        fields.ExternalId | None, Argument("ENTRY", "The statement entry, as `suspense list` shows it.")
    ] = None
    from_shop: Annotated[
        bool, Option("--from-shop", help="Pay the settlement from the shop's platform balance.")
    ] = False
    why: fields.RequiredWhyOption

    def check(self) -> None:
        if self.from_shop and self.line is not None:
            raise BadUsage("give ENTRY or --from-shop, not both")

    def execute(self, context: Context) -> Result:
        provider = _require_provider(context, self.name)
        wanted = (self.name, self.settlement)
        for settlement in store.find_waiting(context.connection):
            if (settlement.provider, settlement.settlement_id) == wanted:
                store.lock_clearing(context.connection, provider.shop_id, settlement.currency)
                waiting = store.find_waiting(context.connection, settlement.currency)
                if settlement in waiting and not review_store.find_offset_line(context.connection, *wanted):
                    break
        else:
            raise CommandFailed(
                f"settlement {self.settlement} waits for no bank entry: see `holdfast provider settlements`"
            )
        if self.from_shop:
            return _pay_from_shop(context, settlement)
        entry = (
            None
            if self.line is None
            else _lock_entry(context, settlement.bank_id, self.line, provider.shop_id)
        )
        amount_minor, currency = (entry.amount_minor, entry.currency) if entry else (0, settlement.currency)
        paid = ways_to_pay(settlement, waiting).get(amount_minor)
        amount = money(amount_minor, currency)
        net = money(settlement.net_minor, settlement.currency)
        if paid is None or currency != settlement.currency:
            raise CommandFailed(
                f"the entry is {amount}, the settlement {net}"
                if entry
                else f"negative settlements do not offset this one of {net}: give its bank entry, or name"
                " the last positive settlement of those that add up to 0"
            )
        book_match(context.work, SettlementMatch(paid, entry))
        request_booking(context.work, [settlement.settlement_key])
        details = {"bank": settlement.bank_id, "statement_line": self.line}
        details_with_amount = {**details, "amount": amount_minor, "currency": currency}
        context.record(SETTLEMENT_MATCHED, "/".join(wanted), details_with_amount)
        if entry is None:
            ids = ", ".join(sorted(settlement.settlement_id for settlement in paid))
            return Result(details_with_amount, f"settlements {ids} offset each other")
        return Result(details_with_amount, f"{amount} of {self.line} pays settlement {self.settlement}")


def _pay_from_shop(context: Context, settlement: Settlement) -> Result:
    """
    Move a locked settlement's amount from its shop's platform balance to `clearing`.

    A shop that cannot cover the repeat of a failed payout pays it with the line that returns that payout.
    """
    shop_id = settlement.shop_id
    currency = settlement.currency
    net_minor = settlement.net_minor
    amount = money(net_minor, currency)
    if net_minor <= 0:
        raise CommandFailed(f"the settlement is {amount}: the shop can pay only a positive one")
    lock_platform_balance(context.connection, shop_id, currency)
    payable_minor = find_platform_balance(context.connection, shop_id, currency).payable_minor(
        AccountKind.FEES
    )
    key = settlement.settlement_key
    subject = f"{settlement.provider}/{settlement.settlement_id}"
    details = {"from_shop": shop_id, "amount": net_minor, "currency": currency}
    context.record(SETTLEMENT_MATCHED, subject, details)
    request_booking(context.work, [key])
    paid = f"{amount} of shop {shop_id} pays settlement {settlement.settlement_id}"
    if payable_minor >= net_minor:
        cause_id = review_store.mark_paid_by_shop(context.connection, key, now=context.now)
        posting = Posting(
            kind=PostingKind.PROVIDER_FEE,
            cause_id=cause_id,
            shop_id=shop_id,
            seller_id=NO_SELLER,
            currency=currency,
            amount_minor=net_minor,
        )
        context.work.post([posting])
        return Result(details, paid)
    line = review_store.find_repeat_line(context.connection, key)
    if line is None:
        raise CommandFailed(
            f"the settlement is {amount}, but the platform balance of {shop_id} has"
            f" {money(payable_minor, currency)} in `fees`: book the rest with `holdfast shop deposit`"
        )
    # Only the worker may apply a line, so it books both halves together.
    review_store.assign_to_shop(context.connection, [line.line_key])
    resolved = {"order": None, "amount": net_minor, "currency": currency, "reference": line.order_reference}
    context.record(SETTLEMENT_LINE_RESOLVED, f"{subject}/{line.line_id}", resolved)
    return Result(
        details | {"line": line.line_id},
        f"{paid}; its line {line.line_id} repeats an earlier payout, and gives the shop that sum",
    )


class ResolveLine(Command):
    """
    Book lines of a provider's settlement report that could not be matched.

    With --order, the line is applied to that order, and refused if it does not fit. With --to-shop, its
    amount is added to or deducted from the shop's platform balance. --all --to-shop does that for each of the
    settlement's lines in review, except those that name one of the shop's orders.
    """

    policy = Policy("provider resolve", Approval.TWO, "resolving a settlement's line")
    example = "acme-stripe po_1 txn_7 --order o-1 --why 'ticket 4711'"
    button = "book the provider's line"
    review = Review(records=[read_line_and_order])
    form = Form(
        "Resolve a settlement's line",
        "Apply the line to an order, or book its amount to the shop's platform balance.",
        labels={"name": "Provider", "line": "Line", "to_shop": "Book to the shop"},
        omit=("all",),
    )
    all_lines_form: ClassVar[Form] = Form(
        "Book a settlement's lines to the shop",
        "Every line in review is added to or deducted from the shop's platform balance, except those that"
        " name one of the shop's orders.",
        name="provider-resolve-all",
        labels={"name": "Provider", "all": "All lines", "to_shop": "Book to the shop"},
        omit=("line", "order", "kind", "partial"),
    )

    name: _ProviderArgument
    settlement: _SettlementArgument
    line: Annotated[
        str | None, Field(min_length=1), Argument("LINE", "The line's id, as `provider lines` shows it.")
    ] = None
    order: Annotated[fields.Order | None, Option(help="The order to which the line belongs.")] = None
    to_shop: Annotated[bool, Option("--to-shop", help="Book the line as the shop's own gain or cost.")] = (
        False
    )
    all: Annotated[bool, Option("--all", help="All of the settlement's lines, instead of LINE.")] = False
    kind: Annotated[LineKind | None, Option(help="What a line of kind other is to its order.")] = None
    partial: Annotated[bool, Option("--partial", help="The line pays only a part of the order.")] = False
    why: fields.RequiredWhyOption

    def check(self) -> None:
        if (self.order is not None) == self.to_shop:
            raise BadUsage("give --order ORDER or --to-shop")
        if (self.line is not None) == self.all:
            raise BadUsage("give LINE or --all")
        if self.all and not self.to_shop:
            raise BadUsage("--all needs --to-shop: assign lines to orders one by one")
        if self.to_shop and (self.kind is not None or self.partial):
            raise BadUsage("--kind and --partial need --order")
        if self.kind is not None and self.kind not in SIGN_OF_KIND:
            raise BadUsage(f"--kind must be one of {', '.join(SIGN_OF_KIND)}")

    def execute(self, context: Context) -> Result:
        connection = context.connection
        provider = _require_provider(context, self.name)
        lines: Sequence[LineInReview] = ()
        settlement = review_store.find_matched(connection, self.name, self.settlement)
        if settlement is not None:
            store.lock_clearing(connection, provider.shop_id, settlement.currency)
            if review_store.find_matched(connection, self.name, self.settlement) == settlement:
                lines = review_store.find_in_review(connection, settlement.settlement_key, self.line)
        if settlement is None or not lines:
            offset = review_store.find_offset_line(connection, self.name, self.settlement)
            if offset is not None and self.to_shop and self.line in {None, offset.line_id}:
                return self._confirm_offset(offset, provider.shop_id)
            what = f"line {self.line} is not" if self.line else f"no line of {self.settlement} is"
            raise CommandFailed(f"{what} in manual review: see `holdfast provider lines`")
        request_booking(context.work, [settlement.settlement_key])
        if self.all:
            return self._assign_all(context, provider.shop_id, lines, settlement.currency)
        [line] = lines
        currency = settlement.currency
        details = {"order": self.order, "amount": line.gross_minor, "currency": currency}
        if self.order is None:
            review_store.assign_to_shop(connection, [line.line_key])
        else:
            details["kind"] = self._assign_to_order(context, provider, self.order, line, currency).value
        context.record(
            SETTLEMENT_LINE_RESOLVED, self._subject(line), details | {"reference": line.order_reference}
        )
        to = f"shop {provider.shop_id}" if self.to_shop else f"order {self.order}"
        return Result(details, f"{money(line.gross_minor, currency)} of {self.line} is assigned to {to}")

    def _confirm_offset(self, line: OffsetLine, shop_id: ShopId) -> Result:
        """Report that `provider match --from-shop` has assigned the line already."""
        what: dict[str, object] = {"lines": 1, "left": 0} if self.all else {"order": None}
        amount = money(line.amount_minor, line.currency)
        return Result(
            what | {"amount": line.amount_minor, "currency": line.currency},
            f"{amount} of {line.line_id} is already assigned to shop {shop_id}",
        )

    def _subject(self, line: LineInReview) -> str:
        return f"{self.name}/{self.settlement}/{line.line_id}"

    def _assign_all(
        self, context: Context, shop_id: ShopId, found: Sequence[LineInReview], currency: str
    ) -> Result:
        # A line that names an order is a buyer's or a seller's money until operators decide otherwise.
        lines = [line for line in found if line.order_id is None][:_MAX_LINES_AT_ONCE]
        if not lines:
            raise CommandFailed(
                f"each line in review names an order, such as {found[0].order_id}: resolve them one by one"
            )
        review_store.assign_to_shop(context.connection, [line.line_key for line in lines])
        common = {"order": None, "currency": currency}
        context.record_each(
            SETTLEMENT_LINE_RESOLVED,
            [
                (
                    self._subject(line),
                    common | {"amount": line.gross_minor, "reference": line.order_reference},
                )
                for line in lines
            ],
        )
        gained_minor = sum(max(0, line.gross_minor) for line in lines)
        cost_minor = -sum(min(0, line.gross_minor) for line in lines)
        still_in_review = len(found) - len(lines)
        return Result(
            {
                "lines": len(lines),
                "left": still_in_review,
                "amount": gained_minor - cost_minor,
                "currency": currency,
            },
            f"shop {shop_id} gains {money(gained_minor, currency)} and bears {money(cost_minor, currency)};"
            f" lines assigned: {len(lines)}, still in review: {still_in_review}",
        )

    def _assign_to_order(
        self, context: Context, provider: Provider, order_id: OrderId, line: LineInReview, currency: str
    ) -> LineKind:
        connection = context.connection
        kind = self._kind_of(line)
        order = review_store.find_order(connection, provider, order_id, currency)
        if order is None:
            raise CommandFailed(f"shop {provider.shop_id} has no {currency} order {order_id} at {self.name}")
        review_store.assign_to_order(
            connection, line.line_key, order.provider_reference, kind, now=context.work.now
        )
        # Ask the rules that will book it. A refusal rolls the assignment back.
        lines = store.find_open_lines(connection, provider.shop_id, currency, for_lines=[line.line_key])
        orders = find_orders(connection, {other.payment_id for other in lines if other.payment_id})
        plan = decide_lines(lines, orders, Cover(_UNLIMITED_MINOR, _UNLIMITED_MINOR, _UNLIMITED_MINOR))
        if any(other.line_key == line.line_key for other in plan.to_waiting):
            return kind
        is_changed = (order.provider_reference, kind) != (line.order_reference, line.kind)
        is_part = (
            kind is LineKind.PAYMENT and not order.credited_minor and line.gross_minor < order.amount_minor
        )
        if is_part and is_changed and self.partial:
            return kind
        fits = "does not fit order" if is_changed else "already names order"
        advice = "add --partial if other lines pay the rest" if is_part and is_changed else "use --to-shop"
        raise CommandFailed(
            f"line {self.line}, a {kind} of {money(line.gross_minor, currency)}, {fits} {order_id} of"
            f" {money(order.amount_minor, currency)}: {plan.reasons[line.line_key]}."
            f" Name another order, or {advice}"
        )

    def _kind_of(self, line: LineInReview) -> LineKind:
        if line.kind != LineKind.OTHER:
            if self.kind not in {None, line.kind}:
                raise CommandFailed(f"line {self.line} is a {line.kind}: --kind is for lines of kind other")
            return LineKind(line.kind)
        possible = [kind for kind, sign in SIGN_OF_KIND.items() if sign * line.gross_minor > 0]
        if self.kind is None or self.kind not in possible:
            raise CommandFailed(
                f"line {self.line} is of kind other: add --kind with one of {', '.join(possible)},"
                " or use --to-shop"
            )
        return self.kind


class BookDeposit(Command):
    """
    Book an incoming transfer as a shop's deposit for card processing fees.

    It is added to the shop's fee balance, from which payment providers' fees are paid. If ENTRY is a debit,
    such as the reversal of a deposit, it is deducted from that balance.
    """

    policy = Policy("shop deposit", Approval.TWO, "booking a deposit")
    example = "mybank 2026-11-23/7 --shop acme --why 'ticket 4711'"
    button = "book the deposit"
    review = Review(records=[read_shop])
    form = Form(
        "Book a shop's deposit",
        "A credit is added to the shop's fee balance, which pays its providers' fees. A debit is deducted.",
    )

    bank: fields.BankArgument
    line: fields.LineArgument
    shop: fields.ShopOption
    from_provider: Annotated[
        bool,
        Option(
            "--from-provider", help="Accept a provider's credit that no report covers: an instant payout."
        ),
    ] = False

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        entry = _lock_entry(context, self.bank, self.line, self.shop)
        if provider := store.find_paying_provider(context.connection, entry.entry_id):
            self._require_no_settlement(context, provider, entry)
        kinds = (PostingKind.DEPOSIT_RECEIVED, PostingKind.DEPOSIT_RETURNED)
        book_entry(context.work, entry, self.shop, "deposit", kinds)
        resume_settlements(context.work, with_lines=True)
        details = {"shop": self.shop, "amount": entry.amount_minor, "currency": entry.currency}
        source: dict[str, object] = {"line_id": entry.entry_id} | ({"provider": provider} if provider else {})
        context.record(DEPOSIT_BOOKED, f"{self.bank}/{self.line}", details | source)
        amount = money(entry.amount_minor, entry.currency)
        return Result(details, f"{amount} of {self.line} is booked to the platform balance of {self.shop}")

    def _require_no_settlement(self, context: Context, provider: str, entry: BankEntry) -> None:
        refusal = f"credit {self.line} is from provider {provider}"
        waiting = store.find_waiting(context.connection, entry.currency)
        for settlement in waiting:
            if entry.amount_minor in ways_to_pay(settlement, waiting):
                raise CommandFailed(
                    f"{refusal}, and may pay settlement {settlement.settlement_id}:"
                    " use `holdfast provider match`"
                )
        if not self.from_provider:
            raise CommandFailed(
                f"{refusal}: it is buyers' money. Deliver its report, or add --from-provider if it has none"
            )
