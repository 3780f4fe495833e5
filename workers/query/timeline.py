"""The history of one order or withdrawal: its timeline, and what it waits for."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from accounting.amounts import money
from ledger.postings import PostingKind
from ledger.states import HoldState, RefundState
from ledger.waiting import Why
from workers.query.status import OrderStatus, WithdrawalStatus

Row = dict[str, Any]

# The explanation of each reason in the contract for which an order or a withdrawal waits.
WAITS: Final[Mapping[str, str]] = {
    Why.NO_CREDIT: "the bank's credit has not arrived",
    Why.OTHER_AMOUNT: "a credit arrived with a different amount",
    Why.PROVIDER_FEE: "the shop's platform balance does not cover the provider's fees",
    Why.PROVIDER_DEDUCTION: "the shop's platform balance does not cover a provider's reserve or deduction",
    Why.CHARGED_BACK: "the bank reversed the credit, and no new one has arrived",
    Why.BANK_DEBIT: "an unresolved bank debit may concern it",
    Why.DISPUTED: "a dispute is open",
    Why.EXPOSURE: "its shop has reached its exposure limit",
    Why.SELLER_FROZEN: "a seller is frozen",
    Why.PEOPLE: "it needs manual review: an unmatched credit, a failed refund, or stuck work",
    Why.PERIOD: "its protection period is not over",
    "over_limit": "it is over a withdrawal limit and needs review",
    "under_review": "the seller is frozen",
    "cooling_off": "the password or destination changed recently; it continues after the cooling-off period",
    "paused": "payouts are paused, or the seller is frozen",
    "bank": "the bank has not reported a final status",
}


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
    # Set if retention has archived a period that this history reaches into.
    archived_before: datetime | None = None

    @property
    def is_empty(self) -> bool:
        return not any(self.states.values()) and not self.events

    def milestones(self) -> list[TimelineEntry]:
        """Return the timeline without messages and ledger entries: state changes and operators' actions."""
        changes = [
            entry
            for table, rows in self.states.items()
            for row in rows
            for entry in self._state_changes(table, row)
        ]
        return sorted([*changes, *self._interventions()], key=lambda entry: entry.at)

    def timeline(self) -> list[TimelineEntry]:
        """Return all messages, state changes, postings, events and operator actions in time order."""
        happenings = [
            TimelineEntry(row["received_at"], f"{row['type']} arrived", f"event {row['event_id']}")
            for row in self.messages
        ]
        for table, rows in self.states.items():
            for row in rows:
                happenings += self._state_changes(table, row)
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

    def _state_changes(self, table: str, row: Row) -> list[TimelineEntry]:
        reason = f" ({row['reason']})" if row.get("reason") else ""
        return [
            TimelineEntry(row[column], what.format(**row), self._amount(table, column, row) + reason)
            for column, what in _CHANGES[table]
            if row.get(column) is not None
            # A cancelled hold never becomes due.
            and (column, row.get("state")) != ("release_at", HoldState.CANCELLED)
        ]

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
            case "holds", "delivered_at" | "release_at" | "rearmed_at":
                amount_minor -= row["refunded_minor"] + row["taken_back_minor"]
            case "refunds", "ended_at" if row["state"] == RefundState.SETTLED:
                amount_minor -= sum(
                    part["amount_minor"]
                    for part in self.states["taken_parts"]
                    if part["refund_key"] == row["refund_key"] and part["returned_at"] is None
                )
            case "refunds", "ended_at":
                amount_minor = row["open_minor"] or amount_minor
        return money(amount_minor, currency)

    def _booked(self, kind: PostingKind, cause_id: UUID) -> int:
        return sum(
            row["amount_minor"] for row in self.entries if (row["kind"], row["cause_id"]) == (kind, cause_id)
        )


# Bank responses about a payout or refund other than its outcome.
_BANK_STATUSES = (
    ("refused_at", "bank refused the instruction"),
    ("doubted_at", "bank reported a different amount or denied an accepted transfer: manual review"),
    ("bank_said_at", "last bank status: {bank_said}"),
)

# Per table: the timestamp columns that mark an occurrence, each with its description.
_CHANGES: dict[str, tuple[tuple[str, str], ...]] = {
    "payments": (
        ("received_at", "payment {state}"),
        ("charged_back_at", "payment charged back"),
        ("cancelled_at", "order cancelled"),
    ),
    "bank_credits": (
        ("received_at", "credit {statement_line} of bank {bank_id}"),
        ("matched_at", "credit {statement_line} confirms the payment"),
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
    "holds": (
        ("held_at", "held for {seller_id}"),
        ("delivered_at", "delivered by {seller_id}"),
        ("release_at", "due for {seller_id}"),
        ("released_at", "released to {seller_id}"),
        ("rearmed_at", "release timer reset for {seller_id}"),
    ),
    "disputes": (
        ("opened_at", "dispute {dispute_id} opened"),
        ("resolved_at", "dispute {dispute_id} resolved"),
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
    "bank_files": (("at", "{what} file {file}"),),
    # Current balances, which have no timestamp.
    "debts": (),
    "withdrawals": (
        ("requested_at", "withdrawal requested"),
        ("reserved_at", "money reserved"),
        ("decided_at", "withdrawal {state}"),
        ("adopted_at", "imported after a database restore"),
    ),
    "withdrawal_reviews": (
        ("proposed_at", "{proposed_by} proposed to {verdict}"),
        ("decided_at", "{decided_by} confirmed: {verdict}"),
    ),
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
