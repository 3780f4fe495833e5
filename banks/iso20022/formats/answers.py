"""Reads a bank's responses to payment files, status reports (pain.002) and returns (pacs.004)."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, tzinfo
from enum import StrEnum
from pathlib import Path

from banks.iso20022.formats.messages import AnnouncedReturn, Unreadable
from banks.iso20022.formats.own_ids import as_ours
from banks.iso20022.formats.reason_codes import reason_code
from banks.iso20022.formats.xml_files import Fields, read_elements

NO_REASON = "MS03"
_HEADER = "GrpHdr"
_GROUP = "OrgnlGrpInfAndSts"
_BATCH = "OrgnlPmtInfAndSts"
_PAYMENT = "TxInfAndSts"
_MAX_CODE = 35
_MAX_TEXT = 200
_NAMED_AT_MOST = 5

_ACCEPTING = frozenset({"RCVD", "ACTC", "ACCP", "ACSP", "ACWC", "ACWP", "ACFC", "ACSC", "ACCC", "RCVC"})
_REJECTING = frozenset({"RJCT", "CANC"})
# Reason codes for a duplicate file, batch or payment; they say nothing about the original's outcome.
_DUPLICATE = frozenset({"DUPL", "DU01", "DU02", "DU03", "DU04", "DU05", "AM05"})
# The bank is still processing the payment, whatever the status of the rest of its file.
_WAITING = {"PDNG": "pending", "PATC": "waiting for another signature"}
_HOLDING = {
    **_WAITING,
    "RVNM": "Verification of Payee: the name does not match",
    "RVMC": "Verification of Payee: the name is a close match",
    "RVNA": "Verification of Payee: the name could not be checked",
    "RVCM": "Verification of Payee: some names in the file do not match",
    "PART": "partly accepted, and the report does not say which payments",
}


class PaymentOutcome(StrEnum):
    """What a bank status code means for a payment; an accepted one is settled only by a later debit."""

    ACCEPTED = "accepted"
    REJECTED = "rejected"
    # Neither accepted nor failed: the bank may still execute it, so its money stays reserved.
    HELD = "held"


@dataclass(frozen=True, slots=True)
class Status:
    """The status of a file, a batch or a payment."""

    code: str
    reason: str = ""
    # Whether the bank explains it in free text. That may name the payee, so it stays in the bank's file.
    has_text: bool = False
    # Why a rejection does not prove that the payment has failed; empty if it does.
    doubt: str = ""

    @property
    def outcome(self) -> PaymentOutcome:
        if self.code in _ACCEPTING:
            return PaymentOutcome.ACCEPTED
        return PaymentOutcome.REJECTED if self.code in _REJECTING and not self.doubt else PaymentOutcome.HELD

    @property
    def hold_reason(self) -> str | None:
        """Return why the bank holds the payment, or None."""
        if self.outcome is not PaymentOutcome.HELD:
            return None
        meaning = self.doubt or _HOLDING.get(self.code, "unknown status")
        return f"{self.code} {self.reason}".strip() + f" ({meaning})"

    @property
    def remark(self) -> str:
        """Return the reason code, and a pointer to the bank's text if there is one."""
        pointer = "see the text in the bank's report" if self.has_text else ""
        return ", ".join(filter(None, (self.reason, pointer)))

    def __str__(self) -> str:
        return f"{self.code} {self.remark}".strip()


@dataclass(slots=True)
class BatchStatus:
    """A batch (OrgnlPmtInfAndSts) in a status report. Each payment file has one, with the file's id."""

    batch_id: str = ""
    status: Status | None = None
    # By end-to-end id.
    payments: list[tuple[str, Status]] = field(default_factory=list)


@dataclass(slots=True)
class StatusReport:
    """A bank's response to one payment file."""

    message_id: str = ""
    created_at: datetime | None = None
    group: Status | None = None
    batches: list[BatchStatus] = field(default_factory=list)
    # How many payments the bank says it has rejected (NbOfTxsPerSts).
    rejected_count: int = 0

    def statuses(self) -> Iterator[Status]:
        """Yield the statuses of the file, its batches and its payments, the most general first."""
        yield from filter(None, (self.group, *(batch.status for batch in self.batches)))
        yield from (status for batch in self.batches for _, status in batch.payments)

    @property
    def remark(self) -> str:
        """Return the remark on the whole file or batch; empty if the bank gives no reason."""
        levels = filter(None, (self.group, *(batch.status for batch in self.batches)))
        return next(filter(None, (status.remark for status in levels)), "")


@dataclass(frozen=True, slots=True)
class SentPayment:
    """A payment in one of our payment files, with the last status that the bank reported for it."""

    end_to_end_id: str
    state: str = "pending"
    bank_status: str | None = None
    bank_status_at: datetime | None = None
    hold_reason: str | None = None


def read_status_reports(path: Path, zone: tzinfo, *, as_release_0_12: bool = False) -> list[StatusReport]:
    """
    Read every status report in a file, of any version; a time without an offset is in `zone`.

    Raises:
        Unreadable: the file names no payment file and has no status.
    """
    reports = [StatusReport()]
    # The payments of the batch that is being read, whose own fields come with its end tag.
    batch = BatchStatus()
    has_group = False
    for name, element in read_elements(
        path, (_HEADER, _GROUP, _BATCH, _PAYMENT), as_release_0_12=as_release_0_12
    ):
        fields = Fields(element)
        if name == _HEADER:
            reports.append(StatusReport(created_at=_instant(fields.first("CreDtTm"), zone)))
            batch = BatchStatus()
            has_group = False
        elif name == _GROUP:
            if has_group:
                reports.append(StatusReport(created_at=reports[-1].created_at))
                batch = BatchStatus()
            has_group = True
            reports[-1].message_id = fields.first("OrgnlMsgId")[:_MAX_TEXT]
            reports[-1].group = _status(fields, "GrpSts")
        elif name == _BATCH:
            if not batch.payments:
                reports[-1].batches.append(batch)
            batch.batch_id = fields.first("OrgnlPmtInfId")
            batch.status = _status(fields, "PmtInfSts")
            batch = BatchStatus()
        elif status := _status(fields, "TxSts"):
            # Attached at the first payment, because version 2 has payments without a batch around them.
            if not batch.payments:
                reports[-1].batches.append(batch)
            batch.payments.append((fields.first("OrgnlEndToEndId"), status))
        reports[-1].rejected_count = max(reports[-1].rejected_count, _rejected_count(fields))
    found = [report for report in reports if report.message_id or any(report.statuses())]
    if not found:
        raise Unreadable("OrgnlGrpInfAndSts/OrgnlMsgId: the report does not name the payment file")
    return found


def read_returns(path: Path, *, as_release_0_12: bool = False) -> list[AnnouncedReturn]:
    """Read a pacs.004 file; return the id and reason code of each returned payment."""
    found = []
    for _, element in read_elements(path, ("TxInf",), as_release_0_12=as_release_0_12):
        fields = Fields(element)
        end_to_end_id = fields.first("OrgnlEndToEndId")
        if end_to_end_id:
            reason = fields.first("RtrRsnInf/Rsn/Cd", "RtrRsnInf/RtrRsn/Cd", "RtrRsnInf/Rsn/Prtry")
            found.append(AnnouncedReturn(end_to_end_id, reason_code(reason) or NO_REASON))
    return found


def _status(fields: Fields, name: str) -> Status | None:
    code = fields.first(name).upper()[:_MAX_CODE]
    if not code:
        return None
    paths = ("StsRsnInf/Rsn/Cd", "StsRsnInf/Rsn/Prtry", "StsRsnInf/StsRsn/Cd")
    reasons = [reason.strip()[:_MAX_CODE] for path in paths for reason in fields.all(path)]
    codes = [reason.upper() if reason.upper() in _DUPLICATE else reason_code(reason) for reason in reasons]
    has_text = codes != reasons or any(text.strip() for text in fields.all("StsRsnInf/AddtlInf"))
    duplicate = next((candidate for candidate in codes if candidate.upper() in _DUPLICATE), None)
    if duplicate and code in _REJECTING:
        return Status(code, duplicate, has_text, doubt="a duplicate; the original may be executed")
    return Status(code, next(iter(codes), ""), has_text)


def _rejected_count(fields: Fields) -> int:
    counts = zip(fields.all("NbOfTxsPerSts/DtldSts"), fields.all("NbOfTxsPerSts/DtldNbOfTxs"), strict=False)
    return sum(
        int(count) for code, count in counts if code.strip() in _REJECTING and count.strip().isdecimal()
    )


def _instant(text: str, zone: tzinfo) -> datetime | None:
    try:
        instant = datetime.fromisoformat(text)
    except ValueError:
        return None
    return instant if instant.tzinfo else instant.replace(tzinfo=zone)


def by_file(report: StatusReport, our_files: Collection[str]) -> list[StatusReport]:
    """Split a status report into one report for each of our payment files that it covers.

    A batch's id names our file too, which matters when the bank's client sends files under its own id.
    """
    report = replace(report, message_id=as_ours(report.message_id, our_files))
    batches: dict[str, list[BatchStatus]] = {}
    if report.message_id in our_files or not report.batches:
        batches[report.message_id] = []
    for batch in report.batches:
        batch_id = as_ours(batch.batch_id, our_files)
        message_id = batch_id if batch_id in our_files else report.message_id
        batches.setdefault(message_id, []).append(batch)
    return [replace(report, message_id=name, batches=file_batches) for name, file_batches in batches.items()]


def payment_statuses(report: StatusReport, payments: Collection[str]) -> dict[str, Status]:
    """
    Return the status of each payment of the file that the report says anything about.

    The most specific status applies. A wrong failure lets a seller withdraw the same money again, so a
    rejection that is ambiguous holds the payment instead.
    """
    general = _general_status(report)
    if general is not None and general.code in _REJECTING and general.reason.upper() in _DUPLICATE:
        return dict.fromkeys(payments, general)
    known = set(payments)
    listed = [
        (as_ours(end_to_end_id, known), status)
        for batch in report.batches
        for end_to_end_id, status in batch.payments
    ]
    specific: dict[str, Status] = {}
    for end_to_end_id, status in listed:
        if end_to_end_id in known:
            specific[end_to_end_id] = _specific_status(status, general, specific.get(end_to_end_id))
    rejected = sum(status.code in _REJECTING for status in specific.values())
    is_complete = rejected >= report.rejected_count and not any(
        end_to_end_id not in known and status.outcome is not PaymentOutcome.ACCEPTED
        for end_to_end_id, status in listed
    )
    if general is not None and general.code == "PART":
        # Banks list the payments that they did not accept, so the others are accepted if that list is usable.
        has_exceptions = any(status.outcome is not PaymentOutcome.ACCEPTED for status in specific.values())
        general = Status("ACCP") if has_exceptions and is_complete else general
    elif not is_complete and (general is None or general.outcome is PaymentOutcome.ACCEPTED):
        general = Status("PART")
    return specific if general is None else dict.fromkeys(payments, general) | specific


def _general_status(report: StatusReport) -> Status | None:
    """Return the file's or batch's status, which applies to payments that the report does not list."""
    group = report.group
    batches = [(batch.batch_id, batch.status) for batch in report.batches if batch.status is not None]
    if not batches:
        return group
    batch_id, status = batches[0]
    if any(other.code != status.code for _, other in batches):
        # The bank has split our batch.
        return Status("PART")
    if group is not None and group.code in _REJECTING:
        if status.code not in _REJECTING:
            return replace(
                group, doubt=group.doubt or f"the file is rejected, but its batch is {status.code}"
            )
        return group if group.doubt or not status.reason else status
    is_ours = batch_id.upper() in ("", "NOTPROVIDED", report.message_id.upper())
    if status.outcome is PaymentOutcome.REJECTED and not is_ours:
        return replace(status, doubt="the rejected batch's id differs from the file's")
    # If the bank holds the whole file, its batch is held too.
    holds_batch = group is not None and group.outcome is PaymentOutcome.HELD and group.code != "PART"
    return group if holds_batch and status.outcome is PaymentOutcome.ACCEPTED else status


def _specific_status(status: Status, general: Status | None, listed_before: Status | None) -> Status:
    """Return the status of a listed payment, taking the status of its file or batch into account."""
    if listed_before is not None and listed_before.outcome is not status.outcome:
        return Status(status.code, doubt=f"also listed as {listed_before.code}")
    if general is None or general.outcome is not PaymentOutcome.REJECTED:
        return status
    if status.code in _REJECTING:
        return replace(status, reason=status.reason or general.reason)
    # The result of a name check, or an unknown code, does not exempt a payment from its file's rejection.
    return status if status.code in {*_ACCEPTING, *_WAITING} - {"RCVC"} else general


def supersedes(status: Status, reported_at: datetime | None, payment: SentPayment) -> bool:
    """Whether a newly reported "accepted" or "held" status should replace a payment's stored status."""
    if reported_at and payment.bank_status_at and reported_at < payment.bank_status_at:
        return False
    if payment.hold_reason is None:
        return True
    # A receipt or technical check does not clear a name mismatch, and a name match does not replace a
    # signature.
    if status.code == "ACTC":
        return payment.bank_status in _WAITING
    return status.code != "RCVD" and (status.code, payment.bank_status) != ("RCVC", "PATC")


def summary(payments: Sequence[SentPayment], remark: str = "") -> tuple[str, str]:
    """Return the state of a payment file as a keyword and as a message for operators."""
    total = len(payments)
    refused = sum(payment.state == "rejected" for payment in payments)
    held: dict[str, list[str]] = {}
    for payment in payments:
        if payment.state == "pending" and payment.hold_reason:
            held.setdefault(payment.hold_reason, []).append(payment.end_to_end_id)
    # Not after a colon: retention takes what follows one for an earlier release's copy of the bank's text.
    suffix = f" ({remark})" if remark else ""
    rejection = f"{refused} of {total} payments refused"
    if held:
        return "held", "; ".join([*_holds(held, total), *([rejection + suffix] if refused else [])])
    if refused:
        return "refused" if refused == total else "partly", rejection + suffix
    accepted = sum(payment.state != "pending" or payment.bank_status is not None for payment in payments)
    return "accepted", f"{accepted}{'' if accepted == total else f' of {total}'} payments accepted{suffix}"


def _holds(held: Mapping[str, Sequence[str]], total: int) -> Iterator[str]:
    for reason, ids in sorted(held.items(), key=lambda hold: len(hold[1]))[:_NAMED_AT_MOST]:
        more = f" and {len(ids) - _NAMED_AT_MOST} more" if len(ids) > _NAMED_AT_MOST else ""
        shown_ids = ", ".join(ids[:_NAMED_AT_MOST]) + more
        yield f"{len(ids)} of {total} payments held at the bank with {reason}: {shown_ids}"
