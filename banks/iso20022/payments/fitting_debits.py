"""
Debits that name none of our payments, and the files that they fit: by amount, or as a part of a named file.

A fit proves nothing: yesterday's file of 100.00 may have been uploaded again instead of today's. It only
keeps those payments from being paid again, and makes the day's close wait for operators' decision.

A debit fits a file on its account if it equals the file's total, the total of its unpaid payments, or one
payment. It also fits the file that it names if it is smaller than that file's pending payments, because the
signer has probably left some out. From the approval of its assignment on, it can be booked as nothing else.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date, datetime, timedelta
from functools import partial
from typing import Final

from sqlalchemy import Connection, text

from banks.iso20022.payments.batch_debits import possible_batches
from banks.iso20022.payments.file_store import may_have_left_sql
from banks.iso20022.payments.upload_store import waits_in_out_sql
from infra.postgres.lookups import FENCE

# How long before a debit a paid or cancelled file may have been written, to be shown beside it.
_LOOKS_BACK: Final = timedelta(days=60)


@dataclass(frozen=True, slots=True)
class UnexplainedDebit:
    """A debit in which the connector has found none of its payments; `account` is as the connector has it."""

    statement_line: str
    account: str
    currency: str
    amount_minor: int
    day: date
    # None until Holdfast has booked it into suspense.
    received_at: datetime | None
    named_file: str | None
    # It may be the id of one of our payments, if that has another amount.
    end_to_end_id: str | None = None


@dataclass(frozen=True, slots=True)
class FittingFile:
    """A payment file that a debit may have paid, wholly or in part; `amount` is in minor units."""

    file: str
    execution_day: date
    # `pending`, `cancelled` or `paid`: the state of the payments that fit.
    state: str
    amount: int
    payments: int
    # The payments that equal the debit each; empty if the file fits as a whole.
    single_payments: list[str]
    waits_in_out: bool
    # Whether the debit names the file, and is smaller than its pending payments together.
    is_named_part: bool = False

    @property
    def description(self) -> str:
        if self.is_named_part:
            return f"for {self.execution_day}: the debit names this file, and pays only a part of it"
        if not self.single_payments:
            fitting = "its payment" if self.payments == 1 else f"its {self.payments} payments together"
        else:
            fitting = f"{len(self.single_payments)} of its {self.payments} payments"
        state = "already paid" if self.state == "paid" else self.state
        place = ", but it still waits in the folder `out`" if self.waits_in_out else ""
        return f"for {self.execution_day}: {fitting}, {state}{place}"


# About a line `l`. A second debit of a payment has that payment's id and amount, so it is no
# other payment's debit.
IS_UNEXPLAINED: Final = f"""
    NOT l.is_credit AND l.kind = 'other' AND NOT EXISTS (
        SELECT FROM connector.transfers
        WHERE (end_to_end_id, amount_minor) = (l.end_to_end_id, l.amount_minor) AND settled_line IS NOT NULL
        {FENCE})
"""
_PENDING_FILES: Final = "SELECT message_id FROM connector.transfers WHERE state = 'pending'"
_RECENT_FILES: Final = "SELECT message_id FROM connector.payment_files WHERE created_at >= :since"


@dataclass(frozen=True, slots=True)
class _Group:
    """The payments of a file that are in one state."""

    amount_minor: int
    payments: int
    is_pending: bool
    is_debited: bool
    is_refused: bool
    is_held: bool
    is_cancelled: bool
    # The id and amount of each that equals one of the debits.
    equal_payments: list[tuple[str, int]]


def find_fitting_files(
    connection: Connection, debits: Sequence[UnexplainedDebit], *, with_ended: bool
) -> dict[str, list[FittingFile]]:
    """
    Return the files that fit each debit, by its entry: the one that it names, pending ones, and the newest.

    `with_ended` adds the files of the 60 days before that have no pending payment.
    """
    if not debits:
        return {}
    fitting = _find_by_amount(connection, debits, with_ended=with_ended)
    for line, part in _find_named_parts(connection, debits).items():
        own = [fit for fit in fitting[line] if (fit.file, fit.state) == (part.file, "pending")]
        others = [fit for fit in fitting[line] if fit.file != part.file]
        single_payments = own[0].single_payments if own else []
        # A fit as a whole, without what the bank holds, already says which payments were paid.
        if single_payments or not own:
            fitting[line] = [replace(part, single_payments=single_payments), *others]
    return fitting


def _find_named_parts(connection: Connection, debits: Sequence[UnexplainedDebit]) -> dict[str, FittingFile]:
    """Return the file that each debit names, if its pending payments are more than the debit."""
    named = [debit for debit in debits if debit.named_file]
    if not named:
        return {}
    rows = connection.execute(
        text(f"""
            SELECT message_id, account, currency, execution_day, {waits_in_out_sql("f")} AS waits_in_out,
                   its.*
            FROM connector.payment_files AS f CROSS JOIN LATERAL (
                SELECT count(*) AS payments, coalesce(sum(amount_minor), 0) AS pending_minor
                FROM connector.transfers WHERE message_id = f.message_id AND state = 'pending') AS its
            WHERE message_id = ANY(:files) AND {may_have_left_sql("f")}
        """),
        {"files": [debit.named_file for debit in named]},
    )
    files = {(row.message_id, row.account, row.currency): row for row in rows}
    parts = {}
    for debit in named:
        file = files.get((debit.named_file, debit.account, debit.currency))
        if file is not None and debit.amount_minor < file.pending_minor:
            parts[debit.statement_line] = FittingFile(
                file=file.message_id,
                execution_day=file.execution_day,
                state="pending",
                amount=debit.amount_minor,
                payments=file.payments,
                single_payments=[],
                waits_in_out=file.waits_in_out,
                is_named_part=True,
            )
    return parts


def _find_by_amount(
    connection: Connection, debits: Sequence[UnexplainedDebit], *, with_ended: bool
) -> dict[str, list[FittingFile]]:
    files = f"{_PENDING_FILES} UNION {_RECENT_FILES}" if with_ended else _PENDING_FILES
    rows = connection.execute(
        text(f"""
            SELECT f.message_id, f.account, f.currency, f.execution_day,
                   {waits_in_out_sql("f")} AS waits_in_out, (SELECT json_agg(its) FROM (
                SELECT sum(amount_minor) AS amount_minor, count(*) AS payments,
                       state = 'pending' AS is_pending, settled_line IS NOT NULL AS is_debited,
                       state = 'rejected' AS is_refused,
                       state = 'pending' AND hold_reason IS NOT NULL AS is_held, is_cancelled,
                       coalesce(json_agg(json_build_array(end_to_end_id, amount_minor))
                                FILTER (WHERE amount_minor = ANY(:amounts)), '[]') AS equal_payments
                FROM connector.transfers WHERE message_id = f.message_id
                GROUP BY is_pending, is_debited, is_refused, is_held, is_cancelled) AS its) AS groups
            FROM (SELECT DISTINCT message_id FROM ({files}) AS files) AS chosen
            CROSS JOIN LATERAL (
                SELECT message_id, account, currency, execution_day, out_name, answered_at
                FROM connector.payment_files AS f
                WHERE message_id = chosen.message_id AND {may_have_left_sql("f")} {FENCE}) AS f
            ORDER BY f.execution_day DESC, f.message_id
        """),
        {
            "amounts": [debit.amount_minor for debit in debits],
            "since": min(debit.day for debit in debits) - _LOOKS_BACK,
        },
    )
    fitting: defaultdict[tuple[str, str, int], list[FittingFile]] = defaultdict(list)
    for row in rows:
        groups = [_Group(**group) for group in row.groups or ()]
        file = partial(FittingFile, row.message_id, row.execution_day, waits_in_out=row.waits_in_out)
        best: dict[int, FittingFile] = {}
        for fit in _pending_first([*_whole_fits(file, groups), *_single_fits(file, groups)]):
            best.setdefault(fit.amount, fit)
        for fit in best.values():
            fitting[row.account, row.currency, fit.amount].append(fit)
    return {
        debit.statement_line: _pending_first(fitting[debit.account, debit.currency, debit.amount_minor])
        for debit in debits
    }


def _whole_fits(file: partial[FittingFile], groups: Sequence[_Group]) -> list[FittingFile]:
    """Return a fit for each batch that the bank may debit, and one for a file that is paid again."""
    return [
        file(
            state=_state_of(batch),
            amount=sum(group.amount_minor for group in batch),
            payments=sum(group.payments for group in batch),
            single_payments=[],
        )
        for batch in [*possible_batches(groups), groups]
        if batch
    ]


def _single_fits(file: partial[FittingFile], groups: Sequence[_Group]) -> list[FittingFile]:
    """Return a fit for each state and amount of the payments that equal a debit and may have been paid."""
    equal: defaultdict[tuple[str, int], list[str]] = defaultdict(list)
    for group in groups:
        if group.is_cancelled or not group.is_refused:
            for end_to_end_id, amount_minor in group.equal_payments:
                equal[_state_of([group]), amount_minor].append(end_to_end_id)
    payments = sum(group.payments for group in groups)
    return [
        file(state=state, amount=amount_minor, payments=payments, single_payments=sorted(ids))
        for (state, amount_minor), ids in sorted(equal.items())
    ]


def _state_of(groups: Sequence[_Group]) -> str:
    if any(group.is_pending for group in groups):
        return "pending"
    return "cancelled" if any(group.is_refused for group in groups) else "paid"


def _pending_first(fits: Sequence[FittingFile]) -> list[FittingFile]:
    return sorted(fits, key=lambda fit: fit.state != "pending")


def find_fitting_debit(
    connection: Connection, message_id: str, debits: Sequence[UnexplainedDebit]
) -> UnexplainedDebit | None:
    """Return the first of these debits that fits pending payments of a file."""
    fitting = find_fitting_files(connection, debits, with_ended=False)
    for debit in debits:
        if any(fit.file == message_id and fit.state == "pending" for fit in fitting[debit.statement_line]):
            return debit
    return None


def mark_debits_checked(connection: Connection, message_id: str) -> None:
    """Record that operators check a file against the debits read so far; call it before that check."""
    # One thread writes all lines, so a line that commits later has a higher number.
    query = """UPDATE connector.payment_files
               SET checked_through_seq = (SELECT max(seq) FROM connector.lines) WHERE message_id = :id"""
    connection.execute(text(query), {"id": message_id})


def find_debit_since_resend(connection: Connection, message_id: str) -> UnexplainedDebit | None:
    """
    Return a debit that fits a file which may have left before, and that operators have not checked.

    The connector cannot see as what they have booked an earlier debit. If a restore has lost their check,
    every debit since the day before the file's first day counts.
    """
    rows = connection.execute(
        text(f"""
            SELECT l.statement_line, l.account, l.currency, l.amount_minor, l.booked_on AS day, l.named_file
            FROM connector.payment_files AS f
            JOIN connector.lines AS l ON (l.account, l.currency) = (f.account, f.currency)
            WHERE f.message_id = :id AND {may_have_left_sql("f")}
              AND l.booked_on >= least(f.execution_day, CAST(f.created_at AT TIME ZONE 'UTC' AS date)) - 1
              AND l.seq > coalesce(f.checked_through_seq, 0)
              AND {IS_UNEXPLAINED} AND l.data ->> 'takes_back' IS NULL
            ORDER BY l.seq
        """),
        {"id": message_id},
    )
    debits = [UnexplainedDebit(**row._asdict(), received_at=None) for row in rows]
    return find_fitting_debit(connection, message_id, debits)
