"""
The simulated bank's state and decisions. All state derives from the journal, which is written ahead: nothing
is applied or answered before it is on disk.

One lock covers deciding, journalling and applying, so exactly one of any number of identical requests moves
money.
"""

import bisect
import heapq
import secrets
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

from banks.interface import Submitted
from banks.publishing import BankEvent
from banks.simulated import statements
from banks.simulated.buyers_account import BookedSide, Booking, BuyersAccount
from banks.simulated.journal import Entry, Journal
from banks.simulated.statements import event_of
from banks.simulated.transfers import Transfer, TransferState
from banks.simulated.wire import (
    Behaviour,
    BehaviourRequest,
    CreditRequest,
    DebitRequest,
    SettlementRequest,
    StatementRequest,
)
from banks.wire import PayeeQuery, TransferRequest, conflicting_duplicate, never_seen

_LONGEST_SLEEP_SECONDS = 60.0
_WELL_BEHAVED = BehaviourRequest(behaviour=Behaviour.SETTLE)


class Book:
    """The bank's accounts; safe to share between threads."""

    def __init__(self, journal: Journal) -> None:
        """
        Rebuild the state by replaying the journal.

        Raises:
            CannotStart: the journal is damaged.
        """
        self._journal = journal
        self._changed = threading.Condition()
        self._journal_id = ""
        self._transfers: dict[str, Transfer] = {}
        self._returns: list[tuple[int, str, str, int]] = []
        # A heap of (due time, journal number, transfer): scheduled settlements and returns.
        self._due: list[tuple[float, int, str]] = []
        self._behaviours: dict[str | None, BehaviourRequest] = {None: _WELL_BEHAVED}
        self._account = BuyersAccount()
        self._counts: Counter[str] = Counter()
        # Moved money per currency, minor units.
        self._settled: Counter[str] = Counter()
        self._returned: Counter[str] = Counter()
        for entry in journal.replay():
            self._apply(entry)
        if not self._journal_id:
            # Part of every statement line, so that a bank with a new journal does not repeat the old one's.
            self._write([{"kind": "journal_opened", "journal_id": secrets.token_hex(4)}])

    # --- transfers ---

    def submit(self, request: TransferRequest) -> Submitted:
        """Make a transfer, or return the status of the existing one with this id.

        Raises:
            RequestRefused: 422; the id belongs to a transfer with different content.
        """
        with self._changed:
            known = self._transfers.get(request.end_to_end_id)
            if known is None:
                return self._accept(request)
            if known.content_hash != request.content_hash():
                self._write([{"kind": "transfer_conflict", "end_to_end_id": request.end_to_end_id}])
                raise conflicting_duplicate(request.end_to_end_id)
            self._write([{"kind": "transfer_repeated", "end_to_end_id": request.end_to_end_id}])
            return Submitted(known.answer())

    def find(self, end_to_end_id: str) -> Mapping[str, str | int | None]:
        """
        Return a transfer's status.

        Raises:
            RequestRefused: 404; the bank has never seen it.
        """
        with self._changed:
            known = self._transfers.get(end_to_end_id)
            if known is None:
                raise never_seen(end_to_end_id)
            return known.answer()

    def match_payee(self, _query: PayeeQuery) -> None:
        """Return None, because the journal keeps no accounts."""

    def returns_after(self, seq: int, limit: int) -> list[dict[str, str | int]]:
        """List the returns after journal position `seq`, oldest first."""
        with self._changed:
            start = bisect.bisect_right(self._returns, seq, key=lambda entry: entry[0])
            return [
                {"seq": at, "end_to_end_id": end_to_end_id, "reason": reason, "returned_amount": amount}
                for at, end_to_end_id, reason, amount in self._returns[start : start + limit]
            ]

    def transfers_after(self, seq: int, limit: int) -> list[Mapping[str, str | int | None]]:
        """List the transfers submitted after journal position `seq`, oldest first."""
        with self._changed:
            # Kept in the order of the journal.
            later = (transfer for transfer in self._transfers.values() if transfer.seq > seq)
            return [{"seq": transfer.seq, **transfer.answer()} for transfer in islice(later, limit)]

    def behave(self, request: BehaviourRequest) -> None:
        """Set the behaviour for transfers to one destination, or the default for those without a rule."""
        with self._changed:
            self._write([{"kind": "behaviour_set", **request.model_dump(mode="json")}])

    def behave_well(self) -> None:
        """Remove every rule, so that all transfers settle."""
        with self._changed:
            self._write([{"kind": "behaviour_reset"}])

    def _accept(self, request: TransferRequest) -> Submitted:
        rule = self._behaviour_for(request)
        now = time.time()
        transfer = {
            **request.model_dump(mode="json"),
            "content_hash": request.content_hash(),
            "behaviour": rule.behaviour,
        }
        end_to_end_id = request.end_to_end_id
        settled = {
            "kind": "transfer_settled",
            "end_to_end_id": end_to_end_id,
            "amount": request.amount,
            "currency": request.currency,
        }
        due_at = now + rule.delay_seconds
        match rule.behaviour:
            case Behaviour.REJECT:
                entries: list[Entry] = [{**transfer, "kind": "transfer_rejected", "reason": rule.reason_code}]
            case Behaviour.LATE:
                entries = [{**transfer, "kind": "transfer_accepted", "due_at": due_at}]
            case Behaviour.RETURN_AFTER_SETTLING:
                fate = {
                    "due_at": due_at,
                    "return_reason": rule.reason_code,
                    "return_amount": rule.returned_amount,
                }
                entries = [{**transfer, **fate, "kind": "transfer_accepted"}, settled]
            case Behaviour.SETTLE | Behaviour.TIME_OUT_AFTER_ACCEPTING:
                entries = [{**transfer, "kind": "transfer_accepted"}, settled]
        self._write(entries)
        self._changed.notify_all()
        return Submitted(
            self._transfers[end_to_end_id].answer(),
            answered=rule.behaviour is not Behaviour.TIME_OUT_AFTER_ACCEPTING,
        )

    def _behaviour_for(self, request: TransferRequest) -> BehaviourRequest:
        for name in request.destination_names:
            if name in self._behaviours:
                return self._behaviours[name]
        return self._behaviours[None]

    # --- scheduled settlements and returns ---

    def run_clock(self, stopping: threading.Event) -> None:
        """Settle and return transfers as they fall due, until `stopping` is set and `wake` is called."""
        while not stopping.is_set():
            with self._changed:
                self._do_what_is_due(time.time())
                remaining_seconds = self._due[0][0] - time.time() if self._due else _LONGEST_SLEEP_SECONDS
                if remaining_seconds > 0 and not stopping.is_set():
                    self._changed.wait(min(remaining_seconds, _LONGEST_SLEEP_SECONDS))

    def _do_what_is_due(self, now: float) -> None:
        while self._due and self._due[0][0] <= now:
            transfer = self._transfers[self._due[0][2]]
            step = {
                "end_to_end_id": transfer.end_to_end_id,
                "amount": transfer.amount,
                "currency": transfer.currency,
            }
            if transfer.state is TransferState.PENDING:
                self._write([{**step, "kind": "transfer_settled"}])
            elif transfer.state is TransferState.SETTLED and transfer.return_reason is not None:
                came_back = {**step, "amount": transfer.came_back, "reason": transfer.return_reason}
                self._write([{**came_back, "kind": "transfer_returned"}])
            # Pop last, so that a failed write leaves the transfer due.
            heapq.heappop(self._due)

    def wake(self) -> None:
        """Wake the waiting threads."""
        with self._changed:
            self._changed.notify_all()

    # --- the statement of the account that buyers pay into ---

    def credit(
        self, requests: Sequence[CreditRequest], key: str | None = None, note: str | None = None
    ) -> list[str]:
        """Book buyers' transfers and return one statement line for each.

        Raises:
            RequestRefused: 422; the key belongs to a request with different content.
        """
        with self._changed:
            return self._book_lines(BookedSide.CREDITED, requests, key, note)

    def debit(
        self, requests: Sequence[DebitRequest], key: str | None = None, note: str | None = None
    ) -> list[str]:
        """Reverse credits and return one statement line for each.

        Raises:
            RequestRefused: 400 if the reversal exceeds what was credited, 422 as in `credit`.
        """
        with self._changed:
            if self._account.find_booking(key) is None:
                self._account.refuse_overdraft(requests)
            return self._book_lines(BookedSide.DEBITED, requests, key, note)

    def settle(
        self, request: SettlementRequest, key: str | None = None, note: str | None = None
    ) -> list[str]:
        """Publish a provider's report and book its net amount, both or neither; return the statement line."""
        with self._changed:
            statement_lines, entries = self._account.draft_settlement(self._journal_id, request, key, note)
            self._write(entries)
            self._changed.notify_all()
            return statement_lines

    def find_booking(self, key: str) -> Booking | None:
        """Return the credits, debits or settlement that were booked under an Idempotency-Key."""
        with self._changed:
            return self._account.find_booking(key)

    def wait(self, stopping: threading.Event, limit: int, timeout_s: float) -> list[BankEvent]:
        """Return the oldest unpublished lines as events of one type; empty after `timeout_s` without any."""
        with self._changed:
            if not self._account.unpublished and not stopping.is_set():
                self._changed.wait(timeout_s)
            lines = list(islice(self._account.unpublished.values(), limit))
        return [event_of(line) for line in lines if line["kind"] == lines[0]["kind"]]

    def mark_published(self, events: Sequence[BankEvent], message_id: str) -> None:
        """Mark these lines as confirmed by the broker; unmarked lines are re-published."""
        with self._changed:
            self._write(
                [
                    {
                        "kind": "statement_published",
                        "statement_lines": self._account.unchanged_since(events),
                        "message_id": message_id,
                    }
                ]
            )

    def close_statements(self, request: StatementRequest) -> list[dict[str, Any]]:
        """Close an account's open statements, one per currency."""
        with self._changed:
            entries = self._account.draft_closing(self._journal_id, request)
            self._write(entries)
            self._changed.notify_all()
            return [entry["statement"] for entry in entries]

    def publish_again(self) -> int:
        """Queue every statement line for publishing again, with unchanged ids; return how many."""
        with self._changed:
            self._write([{"kind": "statement_repeated"}])
            self._changed.notify_all()
            return len(self._account.unpublished)

    def _book_lines(
        self,
        kind: BookedSide,
        requests: Sequence[CreditRequest | DebitRequest],
        key: str | None,
        note: str | None,
    ) -> list[str]:
        statement_lines, entries = self._account.draft(self._journal_id, kind, requests, key, note)
        if entries:
            self._write(entries)
            self._changed.notify_all()
        return statement_lines

    # --- inspection ---

    def read_journal(self) -> Iterator[bytes]:
        """Yield the whole journal as one JSON array."""
        return self._journal.read_json_array()

    def counts(self) -> dict[str, Any]:
        """Return the number of operations of each kind, and the money moved."""
        with self._changed:
            return {
                "entries": dict(sorted(self._counts.items())),
                "unpublished": len(self._account.unpublished),
                "transfers": dict(Counter(transfer.state for transfer in self._transfers.values())),
                "totals": {
                    "settled": dict(self._settled),
                    "returned": dict(self._returned),
                    "credited": dict(self._account.credited),
                    "debited": dict(self._account.debited),
                },
            }

    @property
    def unpublished(self) -> int:
        return len(self._account.unpublished)

    # --- writing and applying journal entries ---

    def _write(self, entries: Sequence[Entry]) -> None:
        for entry in self._journal.append(entries):
            self._apply(entry)

    def _apply(self, entry: Entry) -> None:
        kind = entry["kind"]
        self._counts[kind] += 1
        match kind:
            case "transfer_accepted" | "transfer_rejected":
                self._apply_new_transfer(entry)
            case "transfer_settled" | "transfer_returned":
                self._apply_movement(entry)
            case (
                BookedSide.CREDITED
                | BookedSide.DEBITED
                | "statement_published"
                | "statement_repeated"
                | statements.CLOSED
                | statements.REPORTED
                | "request_booked"
            ):
                self._account.apply(entry)
            case "behaviour_set" | "behaviour_reset":
                self._apply_behaviour(entry)
            case "journal_opened":
                self._journal_id = entry["journal_id"]

    def _apply_new_transfer(self, entry: Entry) -> None:
        rejected = entry["kind"] == "transfer_rejected"
        self._transfers[entry["end_to_end_id"]] = Transfer(
            end_to_end_id=entry["end_to_end_id"],
            content_hash=entry["content_hash"],
            amount=entry["amount"],
            currency=entry["currency"],
            state=TransferState.REJECTED if rejected else TransferState.PENDING,
            seq=entry["seq"],
            reason=entry.get("reason"),
            return_reason=entry.get("return_reason"),
            return_amount=entry.get("return_amount"),
        )
        if "due_at" in entry:
            heapq.heappush(self._due, (entry["due_at"], entry["seq"], entry["end_to_end_id"]))

    def _apply_movement(self, entry: Entry) -> None:
        transfer = self._transfers[entry["end_to_end_id"]]
        if entry["kind"] == "transfer_settled":
            transfer.state = TransferState.SETTLED
            self._settled[entry["currency"]] += entry["amount"]
        else:
            transfer.state = TransferState.RETURNED
            transfer.reason = entry["reason"]
            self._returns.append((entry["seq"], entry["end_to_end_id"], entry["reason"], entry["amount"]))
            self._returned[entry["currency"]] += entry["amount"]

    def _apply_behaviour(self, entry: Entry) -> None:
        if entry["kind"] == "behaviour_reset":
            self._behaviours = {None: _WELL_BEHAVED}
            return
        rule = BehaviourRequest.model_validate(
            # A journal from an earlier release lacks the newer fields.
            {name: entry.get(name) for name in BehaviourRequest.model_fields},
            strict=False,
        )
        self._behaviours[rule.destination] = rule
        if rule.destination is not None:
            # An IBAN may be written in groups of four.
            self._behaviours["".join(rule.destination.split()).upper()] = rule
