"""
Find the discrepancies that need an operator after a point-in-time restore: pure comparison.

The bank and the shops still have the data lost in the restore. Re-publishing recovers most of it; the rest is
listed here, one decision per line.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, timedelta
from enum import StrEnum

from accounting.amounts import money
from ledger.states import EndVerdict
from workers.escrow.disputes.operator_decisions import repeat_command, repeat_correction_command
from workers.ordering.lost_decision_store import OperatorDecision, RefundCorrection
from workers.payout.instructions import BankStatus, ListedTransfer

# How long a withdrawal that the bank may have paid waits for money that a replay has put on hold again.
WAIT_FOR_MONEY = timedelta(minutes=2)


class DiscrepancyKind(StrEnum):
    OTHER_SERVER = "database_of_another_server"
    UNKNOWN_TO_US = "transfer_unknown_to_us"
    UNKNOWN_TO_BANK = "transfer_unknown_to_bank"
    OTHER_AMOUNT = "transfer_of_another_amount"
    OTHER_END = "transfer_ended_otherwise"
    PAID_THOUGH_REFUSED = "transfer_paid_though_refused"
    CREDIT_WITHOUT_ORDER = "credit_without_order"
    DEBIT_WITHOUT_PAYMENT = "debit_without_payment"
    IN_DOUBT = "payments_in_doubt"
    OTHER_ACCOUNT = "transfer_to_another_account"
    NOT_COMPARED = "transfer_not_compared"
    EVENT_DISPLACED = "event_displaced"
    PASSKEY_NOT_RESTORED = "passkey_not_restored"
    NOT_VERIFIED = "replay_not_verified"
    DECISION_LOST = "decision_lost"
    DECISION_OVERTAKEN = "decision_overtaken"


@dataclass(frozen=True, slots=True)
class Decision:
    """A discrepancy that does not resolve itself, and its remedy."""

    what: DiscrepancyKind
    subject: str
    detail: str
    remedy: str


# Refund-only states: failed at the bank; paid another way.
GIVEN_UP = "given_up"
SETTLED_BY_HAND = "settled_by_hand"
# Failed, perhaps without the bank recording it.
ABANDONED = "abandoned"
# Operators resolved it as paid, because the bank's interface reported no outcome.
RESOLVED_AS_PAID = "resolved_as_paid"
# Operators matched its return, so the connector has not recognised it.
RETURN_MATCHED = "return_matched"
# A withdrawal that waits for the recovery; nothing is reserved for it.
SET_ASIDE = "set_aside"


@dataclass(frozen=True, slots=True)
class KnownTransfer:
    """
    A payout or refund as recorded in the database, even if not yet sent to the bank; minor units.

    `state` is the transfer's if there is one, else the withdrawal's or refund's, or a constant above.
    """

    end_to_end_id: str
    state: str
    amount_minor: int
    currency: str


@dataclass(frozen=True, slots=True)
class OpenCredit:
    """Money in suspense: the bank has it, and no order or booking is known to which it belongs."""

    bank_id: str
    statement_line: str
    bank_reference: str
    amount_minor: int
    currency: str
    received_at: datetime


@dataclass(frozen=True, slots=True)
class UnknownDebit:
    """Money that has left the bank, and for which the connector has sent no payment; minor units."""

    bank_id: str
    statement_line: str
    amount_minor: int
    currency: str
    end_to_end_id: str | None
    booked_on: date


# States in which the bank may not know the transfer: unsent, or uncertain and to be queried and resent.
_NOT_AT_BANK = frozenset(
    {"checking", "pending", "proposed", "ready", "waiting", "rejected", "sending", "unknown", SETTLED_BY_HAND}
    | {"cancelled", ABANDONED, RESOLVED_AS_PAID, SET_ASIDE}
)
# The bank statuses consistent with each final state. Open states catch up with the bank automatically.
_NOTHING_LEFT = frozenset({BankStatus.REJECTED, BankStatus.RETURNED})
_CONSISTENT_STATUSES: Mapping[str, frozenset[BankStatus]] = {
    "settled": frozenset({BankStatus.SETTLED, BankStatus.RETURNED}),
    "returned": frozenset({BankStatus.RETURNED}),
    RETURN_MATCHED: frozenset({BankStatus.PENDING, BankStatus.SETTLED, BankStatus.RETURNED}),
    RESOLVED_AS_PAID: frozenset({BankStatus.PENDING, BankStatus.SETTLED, BankStatus.RETURNED}),
    "failed": frozenset({BankStatus.REJECTED}),
    GIVEN_UP: _NOTHING_LEFT,
    ABANDONED: _NOTHING_LEFT,
}
# Discrepancies that a change between querying the bank and reading the database can explain.
_MAY_BE_OLD = frozenset({DiscrepancyKind.OTHER_END, DiscrepancyKind.UNKNOWN_TO_BANK})
_REPUBLISH = (
    "have the shop publish the withdrawal or refund again, once its money is there; it will not be paid"
    " twice. If no shop does, run `holdfast recover import payout` or `holdfast recover import refund`. If a"
    " newer dispute or postponement holds a payout's money, end that and wait for the release first; a newer"
    " refund leaves the seller a debt. If operators made the transfer, repeat their refund, resolution,"
    " return, retry or approval, or their shop payout with the same reference; a newly proposed seller payout"
    " would be paid twice. If nobody knows a payout's withdrawal id, search the files in `kept` for this id,"
    " ask the shop whose account it paid, and import it with this id as --transfer"
)
_BOOK_REJECTED = (
    "it was republished too early or too late, and its rejection is final. For a payout, first end any newer"
    " dispute or postponement that holds its money, and wait for the release. Then run `holdfast recover"
    " import payout`. For a refund, move the sellers' shares to the shop with `holdfast clawback add`, book"
    " the bank's debit with `holdfast book write-off`, and have the shop repay you"
)
_FIND_OWNER = (
    "have shops republish lost orders, and repeat any lost action that booked it, such as a carry-over,"
    " deposit or assignment: its money may already be paid out. Return it only once you have ruled out both."
    " If it was still in suspense when the database failed, leave it: `holdfast recover resume` accepts it"
)
_ASK_FOR_LIST = (
    "do not write it off: it may be a payment that `kept` lacks, and that Holdfast would send again. Ask the"
    " bank for the file that had it, and add that file's payments with `holdfast bank files confirm`. Then"
    " assign the debit to its file with `holdfast suspense match-file`, so that its payments settle. Ask the"
    " bank to recall any payment that it has received twice. If the bank confirms that it is no payment of"
    " Holdfast's, override this finding: booking the debit does not end it"
)
_REPEAT = (
    "run that command, and have it approved; if its proposal is open again, approve that instead. It keeps"
    " its id, so the buyer is not paid twice. Until then the order's money stays held, and the shop cannot"
    " resolve that dispute. A corrected refund waits only until a day after `holdfast recover resume`. If the"
    " command is refused, treat it as `decision_overtaken`"
)
_CORRECT_BY_HAND = (
    "it cannot be repeated. For a transfer order, take what each seller has got too much, less any commission"
    " on it, with `holdfast clawback add`, naming the order. If the bank has paid the refund, book its debit"
    " with `holdfast book write-off` and --no-payout, and have the shop repay you; otherwise the shop pays"
    " the buyer. For a card order, the provider's report deducts the refund: name its sellers with `holdfast"
    " loss assign`, and stop their payouts with `holdfast seller freeze` until that report is booked. Then"
    " override this finding"
)
_AWAIT_RELEASES = (
    "its withdrawal waits for the seller's releases: keep all workers running, end any pause of releases once"
    " shops have resent their events, and run `holdfast recover report` again"
)
_ASK_FOR_AMOUNT = (
    "keep payouts stopped, and ask the bank what it has paid. An open transfer does not settle by itself."
    " `holdfast withdrawal resolve` or `holdfast refund resolve` with --paid books Holdfast's amount, not the"
    " bank's, which is enough if only the bank's list was mistyped. Never use --not-paid for money that has"
    " left: all of it could leave again. If the shop has refunded another amount under the id of a lost"
    " resolution, have it settle the difference with the buyer. If a seller has got too much, stop their"
    " payouts with `holdfast seller freeze` until the difference is settled. Only then override this finding"
)
_ASK_FOR_OUTCOME = (
    "keep payouts stopped, and ask the bank whether it has paid. If it confirms Holdfast's state, override"
    " this finding. Otherwise tell the shop, because the payee can be paid twice or never. If the bank has"
    " made a payout that Holdfast shows as failed, abandoned or returned, stop that seller's payouts with"
    " `holdfast seller freeze` until that is settled. Only then override this finding"
)
_CHECK_BANK = (
    "check that HOLDFAST_BANK_URL names this installation's bank, and that a connector still has its earlier"
    " database and folder `kept`. Then run `holdfast recover report` again. If the transfer is still missing,"
    " keep payouts stopped, and ask the bank whether it has paid. Record the answer for an open transfer with"
    " `holdfast withdrawal resolve` or `holdfast refund resolve`. For a final one, override this finding once"
    " Holdfast's state agrees with the bank's answer"
)
CHARGE_LOST_PAYMENT = (
    "If the bank has rejected the lost payment, only fail the newer transfer. Otherwise: (a) pay that amount"
    " of your company's funds into the client account, and book it with `holdfast book funding`, or the daily"
    " check finds it missing; (b) charge the lost payment to its seller with `holdfast clawback add`, and"
    " tell the shop and your accountant that this clawback is a payout; (c) fail the newer transfer with"
    " `holdfast withdrawal resolve` and --not-paid, after which its seller withdraws under a new id; (d) once"
    " a statement has the debit, book it with `holdfast book write-off`; (e) pay the clawback to the shop"
    " with `holdfast shop payout propose`, and have it repay you; (f) run `holdfast payouts resume`. If the"
    " newer request was rejected, skip (c), and add --no-payout in (d). Refunds, returns and shops' payouts"
    " have their own `resolve`; pay a failed refund with `holdfast refund retry`"
)


def with_resolution(transfer: KnownTransfer, verdict: EndVerdict | None) -> KnownTransfer:
    """Mark a transfer whose state rests on operators' resolution, so that the bank need not list it."""
    if verdict is EndVerdict.MADE and transfer.state == "settled":
        return replace(transfer, state=RESOLVED_AS_PAID)
    if verdict is EndVerdict.NOT_MADE and transfer.state in {"failed", GIVEN_UP}:
        return replace(transfer, state=ABANDONED)
    return transfer


def compare_transfers(
    known: Sequence[KnownTransfer],
    listed: Sequence[ListedTransfer],
    written_off: Collection[tuple[str, int, str]] = (),
) -> Iterator[Decision]:
    """
    Compare the database's transfers with every transfer that the bank has received.

    `written_off` has the end-to-end id, amount and currency of the debits that operators wrote off. That
    books a transfer which the database lacks or has refused, so it is no longer a discrepancy.
    """
    known_by_id = {transfer.end_to_end_id: transfer for transfer in known}
    for transfer in listed:
        recorded = known_by_id.get(transfer.end_to_end_id)
        is_written_off = is_among(transfer, written_off)
        if recorded is None or recorded.state == SET_ASIDE:
            # One that is set aside will still be booked as a withdrawal.
            is_booked = recorded is None and is_written_off
            # A rejected one moved no money.
            if transfer.status is not BankStatus.REJECTED and not is_booked:
                yield Decision(
                    DiscrepancyKind.UNKNOWN_TO_US,
                    transfer.end_to_end_id,
                    f"{money(transfer.amount_minor, transfer.currency)}, {transfer.status} at the bank",
                    _REPUBLISH if recorded is None else _AWAIT_RELEASES,
                )
        elif recorded.state in {"rejected", "cancelled"}:
            # A refusal need not know the currency.
            if transfer.status not in _NOTHING_LEFT and not is_written_off:
                yield Decision(
                    DiscrepancyKind.PAID_THOUGH_REFUSED,
                    transfer.end_to_end_id,
                    f"{money(transfer.amount_minor, transfer.currency)}, refused here,"
                    f" {transfer.status} at the bank",
                    _BOOK_REJECTED,
                )
        elif _differs_in_amount(recorded, transfer):
            yield Decision(
                DiscrepancyKind.OTHER_AMOUNT,
                transfer.end_to_end_id,
                f"{money(recorded.amount_minor, recorded.currency)} here,"
                f" {money(transfer.amount_minor, transfer.currency)} at the bank",
                _ASK_FOR_AMOUNT,
            )
        elif (
            recorded.state in _CONSISTENT_STATUSES
            and transfer.status not in _CONSISTENT_STATUSES[recorded.state]
        ):
            yield Decision(
                DiscrepancyKind.OTHER_END,
                transfer.end_to_end_id,
                f"{recorded.state} here, {transfer.status} at the bank",
                _ASK_FOR_OUTCOME,
            )
    yield from _find_unknown_to_bank(known, listed)


def _find_unknown_to_bank(
    known: Sequence[KnownTransfer], listed: Sequence[ListedTransfer]
) -> Iterator[Decision]:
    listed_ids = {transfer.end_to_end_id for transfer in listed}
    for transfer in known:
        if transfer.end_to_end_id not in listed_ids and transfer.state not in _NOT_AT_BANK:
            yield Decision(
                DiscrepancyKind.UNKNOWN_TO_BANK,
                transfer.end_to_end_id,
                f"{money(transfer.amount_minor, transfer.currency)}, {transfer.state} here",
                _CHECK_BANK,
            )


def is_among(transfer: ListedTransfer, debits: Collection[tuple[str, int, str]]) -> bool:
    """Return whether one of the debits has this transfer's end-to-end id, amount and currency."""
    return (transfer.end_to_end_id, transfer.amount_minor, transfer.currency) in debits


def _differs_in_amount(recorded: KnownTransfer, listed: ListedTransfer) -> bool:
    # A rejected attempt moved no money, and its amount is not kept: the refund may have changed since.
    if recorded.state in {GIVEN_UP, ABANDONED} and listed.status is BankStatus.REJECTED:
        return False
    return (recorded.amount_minor, recorded.currency) != (listed.amount_minor, listed.currency)


def may_be_old(decision: Decision) -> bool:
    """
    Return whether a discrepancy may be a race between reading the bank and the database, so needs a recheck.

    Every transfer is recorded here before the bank sees it. But a transfer that is final here may have become
    final at the bank only after the bank was queried.
    """
    return decision.what in _MAY_BE_OLD


def concerns_payouts(decision: Decision) -> bool:
    """
    Return whether this discrepancy blocks payouts.

    A credit that is still unmatched stays in suspense, where it pays nobody.
    """
    return decision.what is not DiscrepancyKind.CREDIT_WITHOUT_ORDER


def credits_without_orders(credits_: Sequence[OpenCredit]) -> Iterator[Decision]:
    """Yield a decision for each credit, however old: the restore may have lost its order or booking."""
    for credit in credits_:
        yield Decision(
            DiscrepancyKind.CREDIT_WITHOUT_ORDER,
            credit.bank_reference,
            f"{money(credit.amount_minor, credit.currency)} in suspense: entry {credit.statement_line} of"
            f" {credit.bank_id}, received on {credit.received_at.astimezone(UTC):%Y-%m-%d}",
            _FIND_OWNER,
        )


def debit_without_payment(debit: UnknownDebit) -> Decision:
    """Return the decision for a debit that may show `kept` to be incomplete."""
    quoted_id = f", id {debit.end_to_end_id}" if debit.end_to_end_id else ""
    return Decision(
        DiscrepancyKind.DEBIT_WITHOUT_PAYMENT,
        debit.statement_line,
        f"{money(debit.amount_minor, debit.currency)} at {debit.bank_id} on {debit.booked_on}{quoted_id}",
        _ASK_FOR_LIST,
    )


def payments_in_doubt(period: str, *, is_listed: bool) -> Decision:
    """Return the decision for a loss that the connector's folder `kept` is not known to cover."""
    ask = (
        "only the bank can show that the connector's folder `kept` is complete. Have operators delete their"
        " downloaded payment files and all unsigned orders at the bank, or have the bank revoke the old"
        f" client's access. Then get its list of all payment files received {period}, including rejected,"
        " future-dated and held ones. A statement is not enough. Enter their number and their total in the"
        " console, or with `holdfast bank files confirm`"
    )
    wait = (
        "the connector has not stored the bank's list yet: keep it running, and run `holdfast recover report`"
        " again"
    )
    detail = f"the bank may have payment files that left {period}"
    return Decision(DiscrepancyKind.IN_DOUBT, "kept", detail, wait if is_listed else ask)


def unverified_payee(end_to_end_id: str, amount: str, file: str, *, differs: bool) -> Decision:
    """
    Return the decision for an open transfer that has the id of a recalled payment.

    This also works after a loss that was not detected. Only the amount is compared if retention has erased
    the payee, or for a refund whose credit is in no statement that the connector still has. A withdrawal that
    is cooling off or in review is compared only once it is accepted.
    """
    if not differs:
        remedy = (
            "its account is compared within seconds: keep the payout worker running, and run `holdfast"
            " recover report` again"
        )
        return Decision(DiscrepancyKind.NOT_COMPARED, end_to_end_id, f"{amount} in file {file}", remedy)
    return Decision(
        DiscrepancyKind.OTHER_ACCOUNT,
        end_to_end_id,
        f"{amount} in file {file} went to another account",
        "a newer request has taken the id of a lost one. Find the paid account in that file in `kept`, and"
        " ask the shop whose it is. If the same person was paid after all, use only `resolve --paid`."
        f" {CHARGE_LOST_PAYMENT}",
    )


def lost_decision(decision: OperatorDecision, *, is_overtaken: bool) -> Decision:
    """Return the finding for operators' refund or resolution that the database lacks."""
    what = "refund" if decision.origin == "refund" else "resolution of dispute"
    parts = [
        f"{money(part.amount_minor, decision.currency)} from {part.seller_id}" for part in decision.parts
    ]
    refunded = f"the buyer gets {', '.join(parts) or 'nothing'}"
    detail = f"lost: {what} {decision.subject_id} of order {decision.order_id}; {refunded}"
    subject = f"{decision.shop_id}/{decision.subject_id}"
    if is_overtaken:
        detail += "\nits money has been released or refunded since, or its dispute was resolved differently"
        return Decision(DiscrepancyKind.DECISION_OVERTAKEN, subject, detail, _CORRECT_BY_HAND)
    return Decision(DiscrepancyKind.DECISION_LOST, subject, f"{detail}\n{repeat_command(decision)}", _REPEAT)


def lost_correction(correction: RefundCorrection, *, is_overtaken: bool) -> Decision:
    """Return the finding for operators' correction of a refund that the database lacks."""
    kept = money(sum(correction.amounts_minor.values()), correction.currency)
    detail = (
        f"lost: correction of refund {correction.refund_id} of order {correction.order_id};"
        f" the buyer gets {kept}"
    )
    subject = f"{correction.shop_id}/{correction.refund_id}"
    if is_overtaken:
        detail += "\nthe refund has been paid or rejected since"
        return Decision(DiscrepancyKind.DECISION_OVERTAKEN, subject, detail, _CORRECT_BY_HAND)
    command = repeat_correction_command(correction)
    return Decision(DiscrepancyKind.DECISION_LOST, subject, f"{detail}\n{command}", _REPEAT)


def dump_of_another_server() -> Decision:
    return Decision(
        DiscrepancyKind.OTHER_SERVER,
        "seal",
        "the ledger has transaction ids that this server has not reached: it was loaded from a dump, and"
        " balances would be wrong for new postings",
        "run `holdfast recover rebuild-rollup` before starting any worker",
    )
