"""To-do items about the bank's statements and payment files."""

from typing import Final

from sqlalchemy import Connection

from banks.iso20022.payments.file_store import WAITS_IN_OUT
from banks.iso20022.payments.gate_store import is_stopped_sql
from banks.iso20022.payments.upload_store import is_unknown_sql, pending_files_sql, waits_in_out_sql
from holdfast.office.bank.accounts.commands import ConfirmQuietDays
from holdfast.office.bank.by_hand import (
    DueStatement,
    find_due_statements,
    find_payments_to_take,
)
from holdfast.office.bank.files.adding_commands import AddBankFiles
from holdfast.office.bank.files.commands import (
    CancelHeldPayments,
    DiscardBankFile,
    DismissBankFile,
    ResolveBankFile,
    RetryBankFile,
)
from holdfast.office.bank.files.debit_commands import ReviewPayees
from holdfast.office.history.reasons import explain_last_code
from holdfast.office.todo_list import Case, TodoKind, cases_sql, object_sql
from infra.postgres.engine import read_now
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql

# Banks close no statement from Good Friday to Easter Monday.
LONGEST_WEEKEND_DAYS: Final = 5
# Where days without entries have no statement, only its length tells a stopped feed from a quiet account.
_LONGEST_SILENCE_DAYS: Final = 14
# The first day after its `newest` statement on which the account `a` was to pay something that is pending.
_OLDEST_UNCONFIRMED: Final = f"""
    SELECT min(execution_day) AS day FROM ({pending_files_sql("account, execution_day, upload_stage")}) AS f
    WHERE {comparable_sql("f.account")} = a.account_key AND f.upload_stage = 'submitted'
      AND f.execution_day > coalesce(newest.day, '-infinity')"""
_FILE_TOTAL: Final = """(
    SELECT CAST(sum(amount_minor) AS bigint) FROM connector.transfers WHERE message_id = f.message_id)"""
_OF_WAITING_FILES: Final = (
    "message_id, currency, upload_stage, resolution, out_name, handed_over_at, answered_at"
)


def _is_statement_overdue(day: str) -> str:
    """SQL: by the calendar `c`, a statement should have come since this day."""
    holidays = f"SELECT count(*) FROM unnest(c.holidays) AS one WHERE one > {day} AND one <= current_date"
    return f"current_date - {day} > {LONGEST_WEEKEND_DAYS} + ({holidays})"


def _find_statements(connection: Connection) -> list[Case]:
    return [*map(_statement_case, find_due_statements(connection, read_now(connection)))]


def _statement_case(due: DueStatement) -> Case:
    days = str(due.last_day) if due.first_day == due.last_day else f"{due.first_day} to {due.last_day}"
    return Case(
        since=due.since,
        detail=f"{due.currency} account …{due.account[-4:]} at {due.bank_id}: {days}",
        variant="may_be_quiet" if due.skips_quiet_days else None,
        target={"bank": due.bank_id, "account": due.account, "through": str(due.last_day)},
    )


def _find_payments(connection: Connection) -> list[Case]:
    to_take = find_payments_to_take(connection)
    if to_take is None:
        return []
    return [Case(since=to_take.waiting.since, count=to_take.waiting.count, detail=to_take.summary)]


OTHER_PAYEES: Final = TodoKind(
    name="other_payees",
    rank=50,
    title="Check payments to other accounts",
    problem="The bank's debit names another account than Holdfast sent.",
    remedy="Ask the bank where the money went, and to recall it if it was diverted. Leave this to an"
    " operator who did not handle the file.",
    is_urgent=True,
    queries=[
        cases_sql(
            f"""connector.payee_mismatches AS m CROSS JOIN LATERAL (
                    SELECT amount_minor, currency FROM connector.transfers
                    WHERE end_to_end_id = m.end_to_end_id {FENCE}) AS t
                WHERE reviewed_at IS NULL""",
            "found_at",
            "end_to_end_id",
            what="'transfer'",
            id="end_to_end_id",
            amount="amount_minor",
            currency="currency",
            detail="'its debit in ' || file || ' names another account than payment file ' || message_id",
            target=object_sql(file="message_id", payment="end_to_end_id"),
        )
    ],
    buttons={None: {ReviewPayees: "Record finding"}},
)
STATEMENTS_TO_ADD: Final = TodoKind(
    name="statements_to_add",
    rank=110,
    title="Add the bank's statement",
    problem="Until it is added, buyers' transfers fund no orders.",
    remedy="Export it from your online banking, up to yesterday.",
    buttons={
        None: {AddBankFiles: "Add a statement"},
        "may_be_quiet": {AddBankFiles: "Add a statement", ConfirmQuietDays: "It had no entries"},
    },
    find=_find_statements,
)
PAYMENTS_TO_TAKE: Final = TodoKind(
    name="payments_to_take",
    rank=120,
    title="Take payments to the bank",
    problem="Sellers and buyers wait for their money.",
    remedy="Export the payment files, upload them to your online banking, and have them signed.",
    screen="/bank",
    find=_find_payments,
    summarize=lambda cases, _problem: cases[0].detail,
    control="take_button.html",
)
MISSING_STATEMENTS: Final = TodoKind(
    name="missing_statements",
    rank=230,
    title="Get missing statements",
    problem="Without them, nobody checks that the money is there.",
    remedy="Request those days from the bank, and look for a refused file. If a statement is incomplete,"
    " replay its entries from quarantine.",
    queries=[
        cases_sql(
            f"""bank_accounts AS a CROSS JOIN LATERAL (
                    SELECT max(last_day) AS day FROM bank_statements
                    WHERE (bank_id, account_key) = (a.bank_id, a.account_key)
                ) AS newest LEFT JOIN connector.calendars AS c ON c.bank_id = a.bank_id
                CROSS JOIN LATERAL (SELECT coalesce(day, CAST(a.added_at AS date)) AS day) AS covered
                CROSS JOIN LATERAL ({_OLDEST_UNCONFIRMED}) AS unconfirmed
                WHERE a.ended_at IS NULL AND a.purpose = 'clients' AND CASE
                    WHEN c.every_business_day IS NOT FALSE THEN {_is_statement_overdue("covered.day")}
                    ELSE {_is_statement_overdue("unconfirmed.day")}
                         OR current_date - covered.day > {_LONGEST_SILENCE_DAYS} END""",
            "coalesce(CAST(newest.day + 1 AS timestamptz), a.added_at)",
            "a.bank_id || '/' || a.account_key",
            detail="""a.currency || ' account …' || right(a.account_key, 4) || ' at ' || a.bank_id
                      || coalesce(' has no statement after ' || newest.day, ' has no statement yet')
                      || coalesce(', and payments of ' || unconfirmed.day || ' are unconfirmed', '')""",
        ),
        cases_sql(
            """bank_statements WHERE closed_at IS NULL
               AND received_at < statement_timestamp() - interval '1 hour'""",
            "received_at",
            "bank_id || '/' || statement_id",
            detail="""'statement ' || statement_id || ' of ' || last_day || ' at ' || bank_id
                || ' lacks entries'""",
        ),
    ],
)
BANK_FILES: Final = TodoKind(
    name="bank_files",
    rank=240,
    title="Check bank files",
    problem="A file from or to the bank needs a decision.",
    remedy="Open each file to see its cause, and follow the step that the list gives for it.",
    variant_remedies={
        "refused": "If a file was refused, fix the cause and read it again, or get it from the bank again."
        " Dismiss one that is not needed.",
        "unknown": "If an upload's outcome is unknown, stop the bank's client and delete every queued copy."
        " Then ask the bank by the file's id, amount and day, and resolve the file.",
        "uncollected": "If a file was not collected, repair the bank's client, which then sends it.",
        "stopped": "If a payout block holds a file, end the block, or discard the file so that its other"
        " payments go into a new one.",
        "held": "If the bank holds a payment, release or cancel it there. Mark it as failed only with the"
        " bank's written confirmation.",
        "partly_paid": "If the bank paid only a part, check that it has deleted the rest, and tick those"
        " payments on the file's page.",
    },
    queries=[
        cases_sql(
            "connector.received_files WHERE state <> 'read' AND state <> 'dismissed'",
            "received_at",
            "file",
            what="'file'",
            id="file",
            detail="'refused: ' || coalesce(sentence, '')",
            variant="'refused'",
            target=object_sql(file="file"),
        ),
        cases_sql(
            f"connector.payment_files AS f WHERE {is_unknown_sql('f')}",
            "upload_changed_at",
            "message_id",
            what="'file'",
            id="message_id",
            amount=_FILE_TOTAL,
            currency="currency",
            detail=f"""'outcome unknown: ' || upload_problem
                       || CASE WHEN {waits_in_out_sql("f")} THEN '; {WAITS_IN_OUT}' ELSE '' END""",
            variant="'unknown'",
            target=object_sql(file="message_id"),
        ),
        cases_sql(
            f"""({pending_files_sql(_OF_WAITING_FILES)}) AS f
                WHERE upload_stage = 'submitted' AND resolution IS NULL AND {waits_in_out_sql("f")}
                  AND handed_over_at < statement_timestamp() - interval '1 day'""",
            "handed_over_at",
            "message_id",
            what="'file'",
            id="message_id",
            amount=_FILE_TOTAL,
            currency="currency",
            detail=f"'{WAITS_IN_OUT}'",
            variant="'uncollected'",
            target=object_sql(file="message_id"),
        ),
        cases_sql(
            f"connector.payment_files AS f WHERE f.resolution IS NULL AND {is_stopped_sql('f')}",
            "upload_changed_at",
            "message_id",
            what="'file'",
            id="message_id",
            detail="'a stop caught one of its payments before the upload'",
            variant="'stopped'",
            target=object_sql(file="message_id"),
        ),
        cases_sql(
            "connector.transfers WHERE state = 'pending' AND hold_reason IS NOT NULL",
            "changed_at",
            "end_to_end_id",
            what="'file'",
            id="message_id",
            amount="amount_minor",
            currency="currency",
            detail="'payment held at the bank: ' || hold_reason",
            variant="'held'",
            target=object_sql(file="message_id", payment="end_to_end_id"),
        ),
        cases_sql(
            f"""({pending_files_sql("message_id, currency")}) AS f CROSS JOIN LATERAL (
                    SELECT max(changed_at) FILTER (WHERE settled_line IS NOT NULL) AS debited_at,
                       sum(amount_minor) FILTER (WHERE state = 'pending' AND hold_reason IS NULL) AS unpaid
                    FROM connector.transfers WHERE message_id = f.message_id) AS its
                WHERE debited_at IS NOT NULL AND unpaid IS NOT NULL
                  AND EXISTS (SELECT FROM connector.calendars WHERE by_hand IS NOT NULL)""",
            "debited_at",
            "message_id",
            what="'file'",
            id="message_id",
            amount="CAST(unpaid AS bigint)",
            currency="currency",
            detail="'the bank has paid only a part: open the file, and tick what the signer left out'",
            variant="'partly_paid'",
            target=object_sql(file="message_id"),
        ),
    ],
    buttons={
        "refused": {RetryBankFile: "Read again", DismissBankFile: "Dismiss"},
        "unknown": {ResolveBankFile: "Resolve"},
        "uncollected": {ResolveBankFile: "Resolve"},
        "stopped": {DiscardBankFile: "Discard"},
        "held": {CancelHeldPayments: "Mark as failed"},
        # Operators tick the payments on the file's page.
        "partly_paid": {},
    },
    explain_detail=explain_last_code,
)
