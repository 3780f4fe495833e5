"""The stored preview of a proposal to add bank files, as its approver compares it with the bank."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from accounting.actions.command import WARNING, Facts
from accounting.actions.review import Proposed, Record
from accounting.amounts import money
from banks.iso20022.added.preview import Change, Totals, describe_other_account
from banks.iso20022.formats.messages import MessageKind

ADD_BANK_FILES: Final = "bank files add"
_LABELS: Final = {
    Change.SETTLES: "Settles",
    Change.FAILS: "Fails",
    Change.RETURNS: "Books as returned",
    Change.HOLDS: "Marks as held",
}


def read_added_files(about: Proposed) -> Iterator[Record]:
    """Yield a record for each statement and status report, and for the payments of each file."""
    for member in sorted(about.effect[0]["details"]["preview"]["members"], key=_first_day):
        file = member["file"]
        payments = [(WARNING, describe_other_account(paid)) for paid in member.get("other_accounts", ())]
        payments += map(_describe_payment, member["payments"])
        if member["kind"] == MessageKind.STATUS:
            payment_files = ", ".join(member["payment_files"]) or "none of Holdfast's payment files"
            unchanged = [("Payments", "it fails none")]
            yield Record(
                "Status report", [("File", file), ("About", payment_files), *(payments or unchanged)]
            )
            continue
        for statement in member["statements"]:
            yield Record(_title(statement), [("File", file), *_describe_statement(statement)])
        if lines := member.get("earlier_lines"):
            earlier = f"{lines:,}: parts of booked batches, or entries that were in doubt"
            yield Record("Entries of earlier files", [("File", file), ("New", earlier)])
        if payments:
            yield Record(f"Payments in {file}", payments)


def _first_day(member: Mapping[str, Any]) -> str:
    """Return the day as ISO text, or nothing for a status report. A ZIP has its files in any order."""
    return min((str(statement["first_day"]) for statement in member["statements"]), default="")


def _title(statement: Mapping[str, Any]) -> str:
    days = " to ".join(dict.fromkeys((statement["first_day"], statement["last_day"])))
    page = f", page {statement['page']}" if statement["page"] else ""
    return f"Statement of {days}{page}"


def _describe_statement(statement: Mapping[str, Any]) -> Facts:
    def amount(name: str) -> str:
        amount_minor = statement[name]
        return "not given" if amount_minor is None else money(amount_minor, statement["currency"])

    def total(count: int, name: str) -> str:
        return _describe_total(count, statement[name], statement["currency"]) if count else "none"

    use = "" if statement["is_booked"] else "; it completes the format that is booked"
    return [
        ("Account", statement["account"]),
        ("Format", statement["format"] + use),
        ("Opening balance", amount("opening")),
        ("Credits", total(statement["credits"], "credited")),
        ("Debits", total(statement["debits"], "debited")),
        ("Closing balance", amount("closing")),
        *_describe_outcome(statement),
        *((WARNING, warning) for warning in statement["warnings"]),
    ]


def _describe_total(count: int, amount_minor: int, currency: str) -> str:
    return f"{money(amount_minor, currency)} in {count:,} {'entry' if count == 1 else 'entries'}"


def _describe_outcome(statement: Mapping[str, Any]) -> Facts:
    """Return what the dry run has found. A proposal of release 0.12 had none."""
    facts = []
    if statement["is_booked"] and "new" in statement:
        new = Totals(**statement["new"])
        known = Totals(**{name: statement[name] - statement["new"][name] for name in Totals.__slots__})
        facts.append(("New", _describe_totals(new, statement["currency"])))
        facts.append(("Already booked", _describe_totals(known, statement["currency"])))
    if missing := statement.get("missing"):
        facts.append(("Missing before it", " to ".join(dict.fromkeys(missing))))
    return facts


def _describe_totals(totals: Totals, currency: str) -> str:
    sides = (("credits", totals.credits, totals.credited), ("debits", totals.debits, totals.debited))
    parts = [
        f"{side} of {_describe_total(count, total_minor, currency)}"
        for side, count, total_minor in sides
        if count
    ]
    return "; ".join(parts) or "nothing"


def _describe_payment(payment: Mapping[str, Any]) -> tuple[str, str]:
    reason = f" ({payment['reason']})" if payment["reason"] else ""
    amount = money(payment["amount"], payment["currency"])
    return _LABELS[payment["change"]], f"{amount}, payment {payment['end_to_end_id']}{reason}"
