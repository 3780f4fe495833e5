"""The console's overview page, and the list of cases behind each item of its to-do list."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime, timedelta
from typing import Final

from starlette.responses import Response

from accounting.audit.run import CHECKS
from holdfast.console.web import PageError, Visit, page
from holdfast.launcher.catalogue import PROCESSES
from holdfast.office.history.reasons import explain
from holdfast.office.overview.charts import Chart, bar_chart
from holdfast.office.overview.figures import (
    COMING_DAYS,
    PAST_DAYS,
    IncomingParts,
    find_bank_checks,
    read_totals,
)
from holdfast.office.overview.readings import Reading
from holdfast.office.overview.tasks import (
    COUNT_AT_MOST,
    LONGEST_WEEKEND_DAYS,
    Overdue,
    TaskKind,
    find_cases,
    find_tasks,
)
from holdfast.office.payouts.resolvable_transfers import find_resolvable

# Without the exporter only the metrics stop, and not every installation collects them.
_REQUIRED_PROCESSES: Final = [
    name for name, process in PROCESSES.items() if not process.optional and name != "exporter"
]


@dataclass(frozen=True, slots=True)
class _Wording:
    """A to-do item: its title, what to do, and the screen for it if it has its own."""

    title: str
    advice: str
    screen: str | None = None
    is_urgent: bool = False
    # The forms that finish a case, each with its button's label, by the case's variant.
    forms: Mapping[str | None, Mapping[str, str]] = field(default_factory=dict)


_WORDINGS: Final[Mapping[TaskKind, _Wording]] = {
    TaskKind.DATA_LOSS: _Wording(
        "Recover from data loss",
        "Payouts are stopped. Start with `holdfast recover report`.",
        is_urgent=True,
        forms={None: {}, "in_doubt": {"bank-files-confirm": "Confirm the bank's list"}},
    ),
    TaskKind.FAILED_AUDIT: _Wording(
        "Investigate a failed audit",
        "`holdfast audit` names the rows; the runbook says what to do.",
        is_urgent=True,
    ),
    TaskKind.STOPPED_PROCESSES: _Wording(
        "Start stopped processes", "They are not connected to the database.", is_urgent=True
    ),
    TaskKind.SHORTFALL: _Wording(
        "Pay in missing client money",
        "Transfer it to a client account today, and book it as your company's money. By default, a day that"
        " ends with a shortfall pauses every shop's payouts.",
        is_urgent=True,
        forms={None: {"book-funding": "Book funding"}},
    ),
    TaskKind.OTHER_PAYEES: _Wording(
        "Check payments to other accounts",
        "The bank's debit names another account than Holdfast sent. Ask the bank where the money went, and to"
        " recall it if it was diverted. Leave this to an operator who did not handle the file.",
        is_urgent=True,
        forms={None: {"bank-files-review": "Record finding"}},
    ),
    TaskKind.UNRECONCILED: _Wording(
        "Explain a difference to the bank", "A closed day does not match the ledger.", "/bank", is_urgent=True
    ),
    TaskKind.PAUSED: _Wording(
        "Resume paused payouts", "Nothing is sent to the bank meanwhile.", "/bank", is_urgent=True
    ),
    TaskKind.PAUSED_RELEASES: _Wording(
        "Resume paused releases",
        "Sellers' money stays held. Resume once the shop can send disputes again.",
        "/shops",
        is_urgent=True,
    ),
    TaskKind.UNPROCESSED: _Wording(
        "Check the approvals process", "Operators' requests are not being executed.", is_urgent=True
    ),
    TaskKind.PROPOSALS: _Wording(
        "Approve or reject proposals", "Each needs a second operator.", "/approvals"
    ),
    TaskKind.STATEMENTS_TO_ADD: _Wording(
        "Add the bank's statement",
        "Export it from your online banking, up to yesterday. Until then, buyers' transfers fund no orders.",
        forms={
            None: {"bank-files-add": "Add a statement"},
            "may_be_quiet": {"bank-files-add": "Add a statement", "bank-account-quiet": "It had no entries"},
        },
    ),
    TaskKind.PAYMENTS_TO_TAKE: _Wording(
        "Take payments to the bank", "Upload their files to your online banking.", "/bank"
    ),
    TaskKind.UNKNOWN_TRANSFERS: _Wording(
        "Ask the bank about transfers",
        "Then record whether it paid them.",
        forms={
            "withdrawal": {"withdrawal-resolve": "Record outcome"},
            "shop_payout": {"shop-payout-resolve": "Record outcome"},
            "refund": {"refund-resolve": "Record outcome"},
            "return": {"suspense-resolve": "Record outcome"},
        },
    ),
    TaskKind.REVIEWS: _Wording(
        "Review withdrawals",
        "Two operators approve or reject each. Those that wait only for their shop's limit can be approved"
        " together, from the shop's page.",
        forms={None: {"approve-withdrawal": "Approve", "reject-withdrawal": "Reject"}},
    ),
    TaskKind.FAILED_REFUNDS: _Wording(
        "Complete failed refunds",
        "Send them again, or record that you paid the buyer another way, and match that payment's debit.",
        forms={
            None: {"refund-retry": "Retry", "refund-settle": "Settle by hand"},
            "paid": {"suspense-match-refund": "Match its debit"},
        },
    ),
    TaskKind.UNMADE_REFUNDS: _Wording(
        "Check card refunds at the provider",
        "Operators decided them over a day ago, and no notice or report shows that the shop has made them."
        " Look up each payment at the provider, and refund it there only if the refund is missing. Dismiss"
        " one that the buyer has got.",
        forms={None: {"refund-dismiss": "Dismiss"}},
    ),
    TaskKind.CARD_REFUNDS: _Wording(
        "Follow up card refunds and chargebacks",
        "They are unsettled after 14 days. Ask the shop to make a refund. For a frozen card case, ask it to"
        " send the case's latest notice with its sellers, or to resolve the freeze.",
        forms={None: {"refund-settle": "Settle by hand", "refund-cancel": "Cancel"}, "freeze": {}},
    ),
    TaskKind.WON_DISPUTES: _Wording(
        "Cancel refunds of won disputes",
        "The provider has reversed the chargeback. Unless the buyer is still owed the money, return it to the"
        " sellers with `holdfast refund cancel` and its option `--dispute`.",
        forms={None: {"refund-cancel": "Cancel"}},
    ),
    TaskKind.UNNAMED_LOSSES: _Wording(
        "Find out whose card losses these are",
        "Nobody has named a seller, so the money of all the order's sellers waits. Ask the shop to name one,"
        " or assign the loss yourself. Dismiss it if they should share it.",
        forms={None: {"loss-assign": "Assign", "loss-dismiss": "Dismiss"}},
    ),
    TaskKind.DEPOSITS: _Wording(
        "Ask shops for a deposit",
        "Their card orders wait until the provider's fees are covered.",
        forms={None: {"shop-deposit": "Book deposit"}},
    ),
    TaskKind.SETTLEMENTS: _Wording(
        "Resolve provider settlements", "A line matches no order, or the bank entry is overdue."
    ),
    TaskKind.SUSPENSE: _Wording("Match bank entries", "They belong to no order or payment yet.", "/suspense"),
    TaskKind.MISSING_STATEMENTS: _Wording(
        "Get missing statements", "Without them, nobody checks that the money is there."
    ),
    TaskKind.BANK_FILES: _Wording(
        "Check bank files",
        "A file was refused, stopped or not collected, an upload's outcome is unknown, or the bank holds or"
        " has left out a payment.",
        forms={
            "refused": {"bank-files-retry": "Read again", "bank-files-dismiss": "Dismiss"},
            "unknown": {"bank-files-resolve": "Resolve"},
            "uncollected": {"bank-files-resolve": "Resolve"},
            "stopped": {"bank-files-discard": "Discard"},
            "held": {"bank-files-cancel": "Mark as failed"},
            # Operators tick the payments on the file's page.
            "partly_paid": {},
        },
    ),
    TaskKind.EXPIRING_KEYS: _Wording(
        "Replace expiring keys",
        "Messages are refused once their key has expired. Add a new key with the same scopes, or revoke one"
        " that is no longer used.",
    ),
    TaskKind.DISPUTES: _Wording(
        "Follow up overdue disputes",
        "Ask the shop to resolve them, or decide for it. End a card case's freeze only if the shop does not"
        " respond.",
        forms={None: {"dispute-resolve": "Resolve"}, "freeze": {"dispute-resolve": "End the freeze"}},
    ),
    TaskKind.DELIVERIES: _Wording(
        "Follow up overdue deliveries",
        "Their money stays held. Ask the shop to report or postpone the delivery, or to refund the buyer.",
        forms={None: {"order-record-delivery": "Record the delivery"}},
    ),
    TaskKind.QUARANTINE: _Wording(
        "Replay or discard messages", "They could not be processed.", "/quarantine"
    ),
    TaskKind.PASSWORD_RESETS: _Wording(
        "Decide on password resets",
        "Ask the shop to confirm the seller's identity, and not by their login there. To decline, open the"
        " seller, choose Reset password and cancel the reset.",
        forms={None: {"seller-reset-password": "Reset password"}},
    ),
    TaskKind.LOCKED_SELLERS: _Wording(
        "Check locked sellers",
        "Unlock them once their shop has verified them.",
        forms={None: {"unlock": "Unlock", "seller-reset-password": "Reset password"}},
    ),
    TaskKind.ERASED_SELLERS: _Wording(
        "Return money to erased sellers",
        "They cannot withdraw it. Ask the shop to have them enrol again, and then reset their password. If"
        " the shop pays them itself, claw the money back for it.",
        forms={None: {"seller-reset-password": "Reset password", "clawback": "Claw back"}},
    ),
    TaskKind.FULL_QUEUES: _Wording(
        "Contact shops that do not read events", "Their queues are full or missing."
    ),
    TaskKind.WEBHOOKS: _Wording(
        "Contact shops whose webhooks fail",
        "Their events are kept and retried. Retry at once when the shop has fixed its endpoint.",
        forms={None: {"shop-webhook-retry": "Retry", "shop-webhook-test": "Test"}},
    ),
}


def _overdue(visit: Visit) -> Overdue:
    settings = visit.console.settings
    return Overdue(settings.end_unknown_after_seconds, settings.dispute_alarm_seconds, _REQUIRED_PROCESSES)


def show_overview(visit: Visit) -> Response:
    reading = visit.console.readings.latest(visit.session.engine)
    with visit.reading() as connection:
        totals = read_totals(connection, reading.incoming if reading else IncomingParts())
        tasks = find_tasks(connection, _overdue(visit))
        stopped = find_cases(connection, TaskKind.STOPPED_PROCESSES, _overdue(visit), None).items
        checks = find_bank_checks(connection, [total.currency for total in totals])
    largest = max(totals, key=lambda total: total.owed_to_sellers + total.unfunded, default=None)
    charted = next((total for total in totals if total.currency == visit.query.get("currency")), largest)
    return visit.render(
        "overview",
        totals=totals,
        stopped=stopped,
        tasks=[(task, _WORDINGS[task.kind]) for task in tasks],
        most=COUNT_AT_MOST,
        checks=checks,
        shortfalls=next((task.shortfalls for task in tasks if task.kind is TaskKind.SHORTFALL), {}),
        recent=datetime.now(UTC).date() - timedelta(days=LONGEST_WEEKEND_DAYS),
        reading=reading,
        charts=_charts(reading, charted.currency) if reading and charted else None,
    )


def _charts(reading: Reading, currency: str) -> tuple[Chart, Chart]:
    flows = reading.flows
    past = [flows.today - timedelta(days=n) for n in reversed(range(PAST_DAYS))]
    coming = [flows.today + timedelta(days=n) for n in range(COMING_DAYS + 1)]
    series = {"Orders received": flows.received, "Paid out": flows.paid_out}
    due = {
        name: [reading.due[is_funded][currency][day] for day in (date.min, *coming)]
        for name, is_funded in (("Due, funded", True), ("Due, not funded", False))
    }
    return (
        bar_chart(
            [f"{day.day} {day:%b}" for day in past],
            {name: [daily[currency][day] for day in past] for name, daily in series.items()},
            currency,
        ),
        bar_chart(["Past", "Today", *(f"{day:%a}" for day in coming[1:])], due, currency),
    )


def show_cases(visit: Visit) -> Response:
    name = visit.need("kind")
    kind = next(
        (
            task_kind
            for task_kind, wording in _WORDINGS.items()
            if task_kind == name and wording.screen is None
        ),
        None,
    )
    if kind is None:
        raise PageError.not_found("such list")
    with visit.reading() as connection:
        cases = find_cases(connection, kind, _overdue(visit), visit.query.get("after"))
        too_early: set[str] = set()
        if kind is TaskKind.UNKNOWN_TRANSFERS:
            ids = {case["id"] for case in cases.items}
            unknown_seconds = visit.console.settings.end_unknown_after_seconds
            too_early = ids - find_resolvable(connection, ids, unknown_seconds=unknown_seconds)
    if kind in _DETAILS:
        described = [{**case, "detail": _DETAILS[kind](case["detail"])} for case in cases.items]
        cases = replace(cases, items=described)
    return visit.render("cases", wording=_WORDINGS[kind], cases=cases, too_early=too_early)


def _describe_check(name: str) -> str:
    """Return a failed check's description before its name; only the name if this release lacks the check."""
    return next((f"Does not hold: {check.title}" for check in CHECKS if check.name == name), name)


def _explain_last_code(detail: str) -> str:
    subject, colon, code = detail.rpartition(": ")
    return f"{subject}{colon}{explain(code)}"


# The kinds of case whose detail has a stored name or code.
_DETAILS: Final[Mapping[TaskKind, Callable[[str], str]]] = {
    TaskKind.FAILED_AUDIT: _describe_check,
    TaskKind.FAILED_REFUNDS: _explain_last_code,
    TaskKind.BANK_FILES: _explain_last_code,
}
ROUTES: Final = (page("/", show_overview), page("/todo", show_cases))
