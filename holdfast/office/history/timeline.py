"""The history of one order or withdrawal: its timeline, and what it waits for."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

from accounting.actions.result import moment
from accounting.amounts import money
from holdfast.office.history.places import explain_place
from holdfast.office.history.reasons import explain
from holdfast.office.payouts.whereabouts import Whereabouts
from ledger.accounts import AccountKind
from ledger.postings import PostingKind
from ledger.states import HoldState, RefundState, TransferState
from ledger.waiting import Why
from workers.query.records.freezes import Freeze, FreezeCause
from workers.query.records.status import AwaitedDelivery, Delay, HoldStatus, OrderStatus, WithdrawalStatus

Row = dict[str, Any]

# The explanation of each reason in the contract for which an order or a withdrawal waits.
WAITS: Final[Mapping[str, str]] = {
    Why.NO_CREDIT: "the bank's credit has not arrived",
    Why.OTHER_AMOUNT: "a credit arrived with a different amount",
    Why.PROVIDER_FEE: "the shop's platform balance does not cover the provider's fees",
    Why.PROVIDER_DEDUCTION: "the shop's platform balance does not cover a provider's reserve or deduction",
    Why.CHARGED_BACK: "the bank reversed the credit, and no new one has arrived",
    Why.BANK_DEBIT: "an unresolved bank debit may concern it, or its card loss names no seller",
    Why.DISPUTED: "a dispute is open",
    Why.DELIVERY: "no delivery has been reported",
    Why.EXPOSURE: "its shop has reached its exposure limit",
    Why.SELLER_FROZEN: "a seller is frozen",
    Why.PEOPLE: "it needs manual review: an unmatched credit, a failed refund, or stuck work",
    Why.PERIOD: "its protection period is not over",
    "over_limit": "it is over a withdrawal limit and needs review",
    "under_review": "the seller is frozen",
    "name_mismatch": "its account is not in the seller's verified name, which needs review",
    "account_refused": "operators rejected another payout to its account, so it needs review",
    "payout_review": "it needs review before it is sent, after a password reset or change, or a rejection",
    "not_verified": "the seller is not verified",
    "cooling_off": "the password or destination changed recently; it continues after the cooling-off period",
    "paused": "payouts are paused, or the seller is frozen",
    "bank": "the bank has not reported a final status",
}
# Where a card order's reason reads differently: its provider pays it, and not the buyer's bank.
_CARD_WAITS: Final[Mapping[str, str]] = {
    Why.NO_CREDIT: "the card provider's settlement has not arrived",
    Why.OTHER_AMOUNT: "the card provider reported a different amount",
    Why.CHARGED_BACK: "the card provider has deducted the whole payment",
    Why.PEOPLE: "it needs manual review: a line of the provider's report, a failed refund, or stuck work",
}
_CARD_CASES: Final[Mapping[FreezeCause, str]] = {
    FreezeCause.CARD_REFUND: "card refund",
    FreezeCause.CARD_INQUIRY: "card inquiry",
    FreezeCause.CARD_DISPUTE: "card dispute",
    FreezeCause.LOST_CARD_DISPUTE: "lost card dispute",
}


def explain_why(why: str | None, *, is_card: bool, awaits_delivery: bool) -> str | None:
    """Return a reason for waiting in words."""
    if why is None:
        return None
    if why == Why.PERIOD and awaits_delivery:
        return WAITS[Why.DELIVERY]
    return _CARD_WAITS[why] if is_card and why in _CARD_WAITS else WAITS.get(why)


def explain_freezes(freezes: Iterable[Freeze]) -> str:
    """Return why money is frozen, in words; each reason once."""
    return " and ".join(dict.fromkeys(map(_explain_freeze, freezes))) or WAITS[Why.DISPUTED]


def _explain_freeze(freeze: Freeze) -> str:
    if freeze.cause is FreezeCause.DISPUTE:
        return WAITS[Why.DISPUTED]
    case = f"{_CARD_CASES[freeze.cause]} {freeze.case_id}"
    if freeze.awaits_sellers:
        return f"the shop has not said whose item {case} concerns"
    if freeze.has_deduction:
        return f"the order's booked lines do not cover {case}"
    if freeze.awaits_line:
        return f"{case} has no booked line in the provider's reports yet"
    return f"{case} is open"


def explain_frozen_hold(freezes: Iterable[Freeze], why: Why | None, *, is_card: bool) -> str:
    """Return why a hold is frozen, and then what else it waits for."""
    frozen = f"it is frozen: {explain_freezes(freezes)}"
    if why in {None, Why.DISPUTED}:
        return frozen
    return f"{frozen}; also, {explain_why(why, is_card=is_card, awaits_delivery=False)}"


def explain_delay(delay: Delay) -> str:
    if delay.until is None:
        return "a refund is proposed" if delay.cause == "refund_proposal" else "releases are paused"
    causes = {"outage": "an outage", "pause": "a pause", "refund_proposal": "a failed proposal to refund"}
    cause = causes[delay.cause]
    return f"{cause} delays its release until {moment(delay.until)} UTC"


@dataclass(frozen=True, slots=True)
class TimelineEntry:
    """One line of a timeline."""

    at: datetime
    what: str
    detail: str = ""


@dataclass(frozen=True, slots=True)
class History:
    """All records about one order or withdrawal; `states` holds its current rows, by table."""

    status: OrderStatus | WithdrawalStatus | None
    # The earlier messages that it waits for, if any.
    deferred: str | None
    states: dict[str, list[Row]]
    messages: list[Row]
    entries: list[Row]
    events: list[Row]
    published: list[Row]
    dead_letters: list[Row]
    actions: list[Row]
    # Where its payout or its refunds are, by end-to-end id.
    whereabouts: Mapping[str, Sequence[Whereabouts]]
    # Set if retention has archived a period that this history reaches into.
    archived_before: datetime | None = None

    @property
    def is_empty(self) -> bool:
        return not any(self.states.values()) and not self.events

    @property
    def payout_whereabouts(self) -> Sequence[Whereabouts]:
        """Where the transfer of a withdrawal or of a shop's payout is; empty if its state says it all."""
        transfers = self.states.get("transfers", ())
        return [found for row in transfers for found in self.whereabouts.get(row["end_to_end_id"], ())]

    def explain_refunds(self) -> list[str]:
        """Return where each of an order's refunds is, unless its state says it all."""
        return [
            f"{money(part.amount_minor, part.currency)} of refund {row['refund_id']} {explain_place(part)}"
            for row in self.states.get("refunds", ())
            for part in self.whereabouts.get(row["end_to_end_id"], ())
        ]

    @property
    def is_card(self) -> bool:
        return isinstance(self.status, OrderStatus) and self.status.provider is not None

    @property
    def frozen_holds(self) -> list[HoldStatus]:
        return self.status.frozen_holds if isinstance(self.status, OrderStatus) else []

    @property
    def freezes(self) -> dict[str, Freeze]:
        """What freezes any of an order's holds, by dispute id."""
        return {freeze.dispute_id: freeze for hold in self.frozen_holds for freeze in hold.freezes}

    @property
    def _awaits_only_deliveries(self) -> bool:
        holds = self.status.holds if isinstance(self.status, OrderStatus) else ()
        return all(hold.delivery for hold in holds if hold.state is HoldState.HELD)

    def explain_deliveries(self, format_time: Callable[[datetime], str]) -> list[str]:
        """Return what waits for a delivery, and what happens without one: a text for each deadline."""
        holds = self.status.holds if isinstance(self.status, OrderStatus) else ()
        groups: dict[tuple[AwaitedDelivery, datetime], list[str]] = {}
        for hold in holds:
            if hold.delivery is not None:
                groups.setdefault((hold.delivery, hold.release_at), []).append(hold.seller_id)
        texts = []
        for (delivery, release_at), sellers in groups.items():
            whose = "" if len(sellers) == len(holds) else f" by {', '.join(sellers)}"
            postponed = ", which was postponed" if delivery.is_postponed else ""
            deadline = f"{format_time(delivery.deadline)} UTC"
            if delivery.is_required:
                outlook = f"its deadline is {deadline}, and without one the money stays held"
            else:
                outlook = (
                    f"without one, the protection period starts on {deadline}"
                    f" and ends on {format_time(release_at)} UTC"
                )
            texts.append(f"the order waits for its delivery{whose}{postponed}; {outlook}")
        return texts

    def explain_frozen(self) -> str | None:
        """Return whose shares of an order are frozen, and why; None if none is."""
        if not (isinstance(self.status, OrderStatus) and self.frozen_holds):
            return None
        sellers = [hold.seller_id for hold in self.frozen_holds]
        if len(sellers) == len(self.status.holds):
            subject = "the order is"
        elif len(sellers) == 1:
            subject = f"the share of {sellers[0]} is"
        else:
            subject = f"the shares of {', '.join(sellers)} are"
        return f"{subject} frozen because {explain_freezes(self.freezes.values())}"

    def explain_proposals(self) -> list[str]:
        """Describe each share that an open proposal to refund holds."""
        holds = self.status.holds if isinstance(self.status, OrderStatus) else ()
        return [
            f"proposal {hold.proposal_id} to refund holds the share of {hold.seller_id} until it is decided"
            for hold in holds
            if hold.proposal_id is not None
        ]

    def explain_wait(self, why: str | None) -> str | None:
        """Return a reason for waiting in words; None for a freeze, which `explain_frozen` has."""
        if why == Why.DISPUTED:
            return None
        return explain_why(why, is_card=self.is_card, awaits_delivery=self._awaits_only_deliveries)

    def _explain_hold(self, row: Row) -> str | None:
        for hold in self.frozen_holds:
            if hold.hold_id == row["hold_id"]:
                return explain_frozen_hold(hold.freezes, hold.why, is_card=self.is_card)
        return self.explain_wait(row["why"])

    def milestones(self) -> list[TimelineEntry]:
        """Return the state changes that concern the money, without Holdfast's own processing steps."""
        changes = [
            entry
            for table, rows in self.states.items()
            for row in rows
            for entry in self._state_changes(table, row, technical=False)
        ]
        return sorted(changes, key=lambda entry: entry.at)

    def timeline(self) -> list[TimelineEntry]:
        """Return all messages, state changes, postings, events and operator actions in time order."""
        happenings = [
            TimelineEntry(row["received_at"], f"{row['type']} arrived", f"event {row['event_id']}")
            for row in self.messages
        ]
        for table, rows in self.states.items():
            for row in rows:
                happenings += self._state_changes(table, row, technical=True)
        happenings += [
            TimelineEntry(
                row["booked_at"],
                f"booked {row['kind']}",
                f"{row['debit']} -> {row['credit']} {money(row['amount_minor'], row['currency'])}",
            )
            for row in self.entries
        ]
        happenings += [
            TimelineEntry(row["occurred_at"], f"emitted {row['type']}", f"event {row['event_id']}")
            for row in self.events
        ]
        for row in self.published:
            delay = f", delayed by {row['delay_ms'] / 1000:g} s" if row["delay_ms"] else ""
            what = f"{row['command']} to {row['queue']}" if row["command"] else f"{row['type']} to the shop"
            if row["published_at"] is not None:
                happenings.append(
                    TimelineEntry(
                        row["published_at"], f"published {what}", f"outbox {row['outbox_id']}{delay}"
                    )
                )
        # The sort is stable, so ties keep this order: incoming messages, their effects, outgoing events.
        return sorted([*happenings, *self._interventions()], key=lambda happening: happening.at)

    def _interventions(self) -> list[TimelineEntry]:
        return [
            TimelineEntry(
                row["first_seen_at"], f"dead letter in {row['queue']}", f"{row['reason']} ({row['state']})"
            )
            for row in self.dead_letters
        ] + [
            TimelineEntry(row["acted_at"], f"{row['action']} by {row['operator']}", row["reason"])
            for row in self.actions
        ]

    def _state_changes(self, table: str, row: Row, *, technical: bool) -> list[TimelineEntry]:
        entries = []
        names = row if technical else {name: _in_words(name, value) for name, value in row.items()}
        for column, usual in _CHANGES[table]:
            what = _sentence(table, column, row, usual if technical else _PLAIN.get((table, column), usual))
            if what and row.get(column) is not None:
                detail = (self._amount(table, column, row), self._remark(table, column, row))
                entries.append(
                    TimelineEntry(row[column], what.format(**names), " ".join(filter(None, detail)))
                )
        return entries

    @property
    def _is_unfunded(self) -> bool:
        return self.states["payments"][0]["funded_at"] is None

    def _remark(self, table: str, column: str, row: Row) -> str:
        """Return what qualifies an entry, in brackets. A reason belongs only to the step it explains."""
        remark = ""
        match table, column:
            case "bank_credits", "received_at" if row["matched_at"] is None and row["taken_back_at"] is None:
                remark = "not matched to this order"
            case "holds", "held_at" if self._is_unfunded:
                remark = "without money at the bank for it"
            case "holds", "release_at" if row["released_at"] is None and row["why"] not in _NO_OBSTACLE:
                remark = f"but {self._explain_hold(row)}"
            case "card_notices", "received_at":
                remark = _describe_notice(row)
            case "postponements", "occurred_at":
                remark = f"new deadline {row['deliver_by'].astimezone(UTC):%Y-%m-%d %H:%M} UTC"
            case "claims", "made_at":
                remark = _describe_clawback(row)
            case _ if column == _reason_column(table, row):
                remark = explain(row["reason"])
        return f"({remark})" if remark else ""

    def _amount(self, table: str, column: str, row: Row) -> str:
        """Format the amount for a timeline entry, which may be only a part of its row's amount."""
        amount_minor = row.get("amount_minor")
        if amount_minor is None or row["currency"] is None:
            return ""
        currency = row["currency"]
        match table, column:
            case "holds", "released_at":
                fee_minor = self._booked(PostingKind.FEE_TAKEN, row["hold_id"])
                fee = f" after a fee of {money(fee_minor, currency)}" if fee_minor else ""
                return money(self._booked(PostingKind.RELEASED, row["hold_id"]), currency) + fee
            case "holds", "release_at" if "delivery_days" in row and "delivered_at" not in row:
                amount_minor -= row["refunded_minor"] + row["taken_back_minor"]
                return f"{money(amount_minor, currency)}, if no delivery is reported"
            case "holds", "release_at" if "starts_at_funding" in row and self._is_unfunded:
                amount_minor -= row["refunded_minor"] + row["taken_back_minor"]
                return f"{money(amount_minor, currency)}, at the earliest"
            case (
                "holds",
                "delivered_at"
                | "missed_deadline"
                | "period_started_at"
                | "renewed_at"
                | "release_at"
                | "rearmed_at",
            ):
                amount_minor -= row["refunded_minor"] + row["taken_back_minor"]
                amount_minor += self._deducted_since(row["seller_id"], row[column])
            case "claims", _:
                amount_minor = _find_sellers_part(row, column) or row["amount_minor"] + row["fee_minor"]
            case "refunds", "ended_at" if row["state"] == RefundState.SETTLED:
                amount_minor -= row.get("cancelled_minor") or 0
                amount_minor -= sum(
                    part["amount_minor"]
                    for part in self.states["taken_parts"]
                    if part["refund_key"] == row["refund_key"] and part["returned_at"] is None
                )
            case "refunds", "ended_at" | "refused_at" | "doubted_at" | "bank_said_at":
                amount_minor = row["open_minor"] or amount_minor
        return money(amount_minor, currency)

    def _deducted_since(self, seller_id: str, since: datetime) -> int:
        """Return what refunds and chargebacks have taken from a seller's hold after a time."""
        deducted_minor = 0
        for entry in self.entries:
            if (
                entry["seller_id"] == seller_id
                and entry["kind"] in _DEDUCTIONS
                and entry["booked_at"] > since
            ):
                is_taken = entry["debit"] == AccountKind.HELD
                deducted_minor += entry["amount_minor"] if is_taken else -entry["amount_minor"]
        return deducted_minor

    def _booked(self, kind: PostingKind, cause_id: UUID) -> int:
        return sum(
            row["amount_minor"] for row in self.entries if (row["kind"], row["cause_id"]) == (kind, cause_id)
        )


def _find_sellers_part(clawback: Row, column: str) -> int:
    """Return the seller's part of a clawback or of its reversal. The rest is the shop's commission."""
    seller_minor: int = clawback["amount_minor"]
    if column == "returned_at" and "restored_fee_minor" in clawback:
        seller_minor += clawback["fee_minor"] - clawback["restored_fee_minor"]
    return seller_minor


def _describe_clawback(clawback: Row) -> str:
    currency = clawback["currency"]
    owed_minor = clawback["amount_minor"] - clawback["taken_minor"]
    remarks = [clawback["reason"]]
    if not clawback["amount_minor"]:
        remarks.append("nothing was taken from the seller")
    elif clawback["fee_minor"]:
        remarks.append(f"the shop also returned {money(clawback['fee_minor'], currency)} of its commission")
    if owed_minor:
        remarks.append(f"{money(owed_minor, currency)} became the seller's debt")
    return "; ".join(remarks)


def _describe_notice(notice: Row) -> str:
    sellers = ", ".join(share["seller_id"] for share in notice["shares"] or ())
    remarks = (
        f"as of {moment(notice['occurred_at'])} UTC",
        sellers and f"names {sellers}",
        "" if notice["applied_at"] else "not applied yet",
        notice["warning"] and f"warning: {notice['warning']}",
    )
    return "; ".join(filter(None, remarks))


def _sentence(table: str, column: str, row: Row, usual: str) -> str:
    """Return the description of a timestamp that is true in the row's state; empty to leave it out."""
    if table in _BY_KIND:
        kind_column, sentences = _BY_KIND[table]
        return sentences[row[kind_column]]
    if table == "disputes" and "case_id" in row:
        return _FREEZE_ENDED if column == "resolved_at" and "ended_by_case" in row else _FREEZES[column]
    if table == "claims" and not _find_sellers_part(row, column):
        return _COMMISSION_ONLY[column]
    for flag, sentences_of_flag in _BY_FLAG.items():
        if row.get(flag):
            return sentences_of_flag.get((table, column), usual)
    if row.get("is_sent_by_file"):
        usual = _BY_FILE.get(column, usual)
    is_repeated = (table, column) == ("transfers", "ended_at") and row["ended_at"] == row["settled_at"]
    has_no_date = column == "release_at" and row.get("requires_delivery") and "delivered_at" not in row
    if has_no_date or (is_repeated and row["state"] == TransferState.SETTLED):
        return ""
    return _BY_STATE.get((table, column, row.get("state", "")), usual)


def _reason_column(table: str, row: Row) -> str | None:
    """Return the timestamp of the step that a row's `reason` explains."""
    if (table, row.get("state")) == ("refunds", RefundState.REJECTED):
        return "requested_at"
    return next((column for column in _EXPLAINED.get(table, ()) if row.get(column) is not None), None)


def _in_words(name: str, value: object) -> object:
    if name in {"kind", "state", "source", "end_reason"}:
        return _WORDS.get(str(value)) or str(value).replace("_", " ")
    return explain(value) if name == "bank_said" and isinstance(value, str) else value


# The postings that change a hold's amount before its release.
_DEDUCTIONS: Final = frozenset(
    {PostingKind.REFUND_RESERVED, PostingKind.HELD_TAKEN_BACK, PostingKind.HELD_RESTORED}
)
# A frozen seller's holds are released as usual; only their payouts wait.
_NO_OBSTACLE: Final = frozenset({None, Why.PERIOD, Why.SELLER_FROZEN})
_WORDS: Final = {
    "applied": "booked",
    "review": "in manual review",
    "waiting": "not booked yet",
    "recovered": "clawed-back money",
}
# Where a step reads differently in one state of its row; empty leaves it out.
_BY_STATE: Final[Mapping[tuple[str, str, str], str]] = {
    ("payments", "received_at", "rejected"): "order rejected",
    ("disputes", "opened_at", "rejected"): "dispute {dispute_id} rejected",
    ("refunds", "requested_at", "rejected"): "refund {refund_id} rejected",
    # A card refund keeps this time if the provider reopens it.
    **{("refunds", "ended_at", state): "" for state in ("rejected", "waiting", "ready")},
    # A hold that nothing is left of never becomes due.
    ("holds", "release_at", HoldState.CANCELLED): "",
    ("holds", "release_at", HoldState.REFUNDED): "",
}
_PROVIDER_REFUNDS: Final = {
    ("payments", "charged_back_at"): "payment refunded by the provider",
    ("taken_parts", "taken_at"): "refund deducted from {seller_id}'s share",
    ("taken_parts", "returned_at"): "deduction for a refund reversed",
    ("claims", "made_at"): "refund deducted from {seller_id}",
    ("claims", "returned_at"): "deduction for a refund reversed for {seller_id}",
}
_CANCELLED_REFUNDS: Final = {
    ("taken_parts", "taken_at"): "",
    ("taken_parts", "returned_at"): "refund returned to {seller_id}'s share",
}
_BY_FLAG: Final = {"is_provider_refund": _PROVIDER_REFUNDS, "is_cancelled_refund": _CANCELLED_REFUNDS}
# The ISO 20022 connector accepts a transfer before any file has it.
_BY_FILE: Final = {
    "sent_at": "transfer submitted to the bank connector",
    "submitted_at": "bank connector accepted it for a payment file",
}
_POSTPONEMENTS: Final = {
    "postponement.accepted": "delivery postponed for {seller_id}",
    "postponement.ended": "operators ended the postponement for {seller_id}",
}
# A clawback that takes nothing from the seller, such as a refund of the shop's postage.
_COMMISSION_ONLY: Final = {
    "made_at": "shop returned commission on {seller_id}'s share",
    "returned_at": "shop got back commission on {seller_id}'s share",
}
_FREEZES: Final = {
    "opened_at": "frozen for card case {case_id}, as {dispute_id}",
    "resolved_at": "freeze {dispute_id} resolved by the shop or operators",
}
_FREEZE_ENDED: Final = "freeze {dispute_id} ended"
_FILES: Final = {"paid by": "included in payment file {file}", "told by": "reported in file {file}"}
_ADJUSTMENTS: Final = {
    PostingKind.CARD_REFUND_SETTLED: "provider refunded the buyer",
    PostingKind.CARD_REFUND_REOPENED: "provider reversed a refund",
    PostingKind.CARD_REFUND_OFFSET: "refund took over a deduction",
    PostingKind.CARD_REFUND_CANCELLED: "refund cancelled by operators",
    PostingKind.CARD_SURPLUS_RECEIVED: "provider paid more than the order's total",
    PostingKind.CARD_SURPLUS_RETURNED: "provider took back an overpayment",
    PostingKind.CARD_EXCESS_BORNE: "shop covered a deduction beyond the order",
    PostingKind.CARD_EXCESS_RETURNED: "shop got back a deduction that it had covered",
}
# The tables whose rows are worded by their kind, each with the column that has it.
_BY_KIND: Final[Mapping[str, tuple[str, Mapping[Any, str]]]] = {
    "bank_files": ("what", _FILES),
    "card_adjustments": ("kind", _ADJUSTMENTS),
    "postponements": ("answer", _POSTPONEMENTS),
}
# Per table: the step that the row's `reason` explains is the first of these that has happened.
_EXPLAINED: Final = {
    "payments": ("received_at",),
    "bank_debits": ("received_at",),
    "card_movements": ("moved_at",),
    "disputes": ("resolved_at", "opened_at"),
    "refunds": ("ended_at", "refused_at"),
    "credit_returns": ("ended_at", "refused_at"),
    "bank_files": ("at",),
    "withdrawals": ("decided_at",),
    "transfers": ("ended_at", "refused_at"),
}
# Where `milestones` words a step differently from `holdfast trace`; empty leaves it out.
_PLAIN: Final = {
    ("holds", "rearmed_at"): "",
    ("holds", "release_at"): "due for release to {seller_id}",
    ("password_attempts", "counted_at"): "",
    ("transfers", "created_at"): "transfer prepared",
    ("transfers", "sent_at"): "transfer sent to the bank",
    ("transfers", "submitted_at"): "bank accepted the transfer",
    ("transfers", "settled_at"): "transfer settled",
    ("withdrawal_reviews", "proposed_at"): "{proposed_by} proposed to {verdict} the withdrawal",
    ("withdrawal_reviews", "decided_at"): "{decided_by} agreed to {verdict} the withdrawal",
    ("shop_payouts", "decided_at"): "{decided_by} {state} the payout",
}

# Bank responses about a payout or refund other than its outcome.
_BANK_STATUSES = (
    ("refused_at", "bank refused the instruction"),
    ("doubted_at", "bank reported a different amount or denied an accepted transfer: manual review"),
    ("bank_said_at", "last bank status: {bank_said}"),
)

# Per table: the timestamp columns that mark an occurrence, each with its description.
_CHANGES: dict[str, tuple[tuple[str, str], ...]] = {
    "payments": (
        ("received_at", "order announced"),
        ("charged_back_at", "payment charged back"),
        ("cancelled_at", "order cancelled"),
    ),
    "bank_credits": (
        ("received_at", "credit {statement_line} of bank {bank_id}"),
        ("matched_at", "credit {statement_line} matched to the order"),
        ("taken_back_at", "credit {statement_line} reversed"),
    ),
    "bank_debits": (
        ("received_at", "debit {statement_line} of bank {bank_id}"),
        ("decided_at", "debit {statement_line} resolved"),
    ),
    "settlement_lines": (
        ("received_at", "{kind} line {line_id} in settlement {settlement_id} of {provider}"),
        ("changed_at", "line {line_id} is {state}"),
    ),
    "card_movements": (("moved_at", "order {what}"),),
    "card_adjustments": (("booked_at", ""),),
    "card_notices": (("received_at", "notice of card {kind} {case_id}: {outcome}"),),
    "unnamed_losses": (
        ("waited_since", "a card loss names no seller, and waits"),
        ("waited_until", "no card loss waits for its sellers any more"),
    ),
    "losses": (
        ("assigned_at", "loss {loss_id} assigned to {sellers}"),
        ("withdrawn_at", "loss {loss_id} withdrawn"),
        ("waits_since", "loss {loss_id} waits for the shop's platform balance"),
    ),
    "holds": (
        ("held_at", "held for {seller_id}"),
        ("missed_deadline", "delivery by {seller_id} overdue"),
        ("delivered_at", "delivered by {seller_id}"),
        ("period_started_at", "protection period started for {seller_id}"),
        ("renewed_at", "new protection period for {seller_id}"),
        ("release_at", "due for {seller_id}"),
        ("released_at", "released to {seller_id}"),
        ("rearmed_at", "release timer reset for {seller_id}"),
    ),
    "postponements": (("occurred_at", ""),),
    "disputes": (
        ("opened_at", "dispute {dispute_id} opened"),
        ("resolved_at", "dispute {dispute_id} {state}"),
    ),
    "refunds": (
        ("requested_at", "refund {refund_id} requested"),
        ("ended_at", "refund {refund_id} {state}"),
        *_BANK_STATUSES,
    ),
    "credit_returns": (
        ("created_at", "return of credit {statement_line} requested"),
        ("ended_at", "return of credit {statement_line} {state}"),
        *_BANK_STATUSES,
    ),
    "claims": (
        ("made_at", "clawed back from {seller_id}"),
        ("returned_at", "clawback reversed for {seller_id}"),
    ),
    "taken_parts": (
        ("taken_at", "partial chargeback of {seller_id}'s share"),
        ("returned_at", "partial chargeback reversed"),
    ),
    "bank_files": (("at", ""),),
    # Current balances, which have no timestamp.
    "debts": (),
    "withdrawals": (
        ("requested_at", "withdrawal requested"),
        ("reserved_at", "money reserved"),
        ("decided_at", "withdrawal {state}"),
        ("adopted_at", "imported after a database restore"),
    ),
    "payout_schedules": (
        ("set_at", "{interval} schedule {schedule_id} set with the seller's password"),
        ("ended_at", "schedule {schedule_id} ended: {end_reason}"),
    ),
    "withdrawal_reviews": (
        ("proposed_at", "{proposed_by} proposed to {verdict}"),
        ("decided_at", "{decided_by} confirmed: {verdict}"),
    ),
    "lapsed_proposals": (("lapsed_at", "proposal {proposal_id} by {proposed_by} no longer counts: {cause}"),),
    "shop_payouts": (
        ("proposed_at", "{proposed_by} proposed to pay out {source}"),
        ("decided_at", "{decided_by} decided: {state}"),
    ),
    "password_attempts": (
        ("counted_at", "password attempt counted"),
        ("decided_at", "password attempt {state}"),
    ),
    "transfers": (
        ("created_at", "instruction {end_to_end_id} written"),
        ("sent_at", "instruction submitted to the bank"),
        ("submitted_at", "bank accepted it"),
        ("settled_at", "bank settled it"),
        ("ended_at", "transfer {state}"),
        *_BANK_STATUSES,
    ),
}
