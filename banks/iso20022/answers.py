"""Reads what a bank answers to payment files: status reports (pain.002) and returns (pacs.004)."""

from pathlib import Path

from banks.iso20022.messages import AnnouncedReturn, Status, StatusReport, Unreadable, Verdict
from banks.iso20022.xml_files import Fields, read_elements

NO_REASON = "MS03"
_GROUP, _PART, _PAYMENT = "OrgnlGrpInfAndSts", "OrgnlPmtInfAndSts", "TxInfAndSts"
_MAX_SAID = 200

_VERDICTS = {
    **dict.fromkeys(("RCVD", "ACTC", "ACCP", "ACSP", "PDNG", "ACWC", "ACWP", "ACFC"), Verdict.UNDER_WAY),
    **dict.fromkeys(("RJCT", "CANC"), Verdict.REFUSED),
    **dict.fromkeys(("ACSC", "ACCC"), Verdict.SETTLED),
    "PART": Verdict.PARTLY,
}
# Reason codes for a duplicate file, part or payment; they say nothing about the original's outcome.
_REPEATED = frozenset({"DUPL", "DU01", "DU02", "DU03", "DU04", "DU05", "AM05"})


def read_status_report(path: Path) -> StatusReport:
    """
    Read a status report of any version.

    Raises:
        Unreadable: it answers no file.
    """
    message_id, group = "", None
    parts: list[tuple[str, Status]] = []
    payments: list[tuple[str, str, Status]] = []
    for name, element in read_elements(path, (_GROUP, _PART, _PAYMENT)):
        fields = Fields(element)
        if name == _GROUP:
            message_id = fields.first("OrgnlMsgId")
            group = _status(fields, "GrpSts")
        elif name == _PART:
            status = _status(fields, "PmtInfSts")
            if status is not None:
                parts.append((fields.first("OrgnlPmtInfId"), status))
        else:
            status = _status(fields, "TxSts")
            parent = element.getparent()
            part = "" if parent is None else Fields(parent).first("OrgnlPmtInfId")
            if status is not None:
                payments.append((fields.first("OrgnlEndToEndId"), part, status))
    if not message_id and not payments:
        raise Unreadable("OrgnlGrpInfAndSts/OrgnlMsgId: the report names no file that it answers")
    return StatusReport(message_id, group, parts, payments)


def read_returns(path: Path) -> list[AnnouncedReturn]:
    """Read a pacs.004: payments that come back, each with its reason."""
    found = []
    for _, element in read_elements(path, ("TxInf",)):
        fields = Fields(element)
        end_to_end_id = fields.first("OrgnlEndToEndId")
        if end_to_end_id:
            reason = fields.first("RtrRsnInf/Rsn/Cd", "RtrRsnInf/RtrRsn/Cd", "RtrRsnInf/Rsn/Prtry")
            found.append(AnnouncedReturn(end_to_end_id, reason or NO_REASON))
    return found


def _status(fields: Fields, name: str) -> Status | None:
    code = fields.first(name)
    if not code:
        return None
    reason = fields.first("StsRsnInf/Rsn/Cd", "StsRsnInf/Rsn/Prtry", "StsRsnInf/StsRsn/Cd")
    verdict = _VERDICTS.get(code, Verdict.UNKNOWN)
    if verdict is Verdict.REFUSED and reason in _REPEATED:
        verdict = Verdict.REPEATED
    return Status(verdict, reason, fields.first("StsRsnInf/AddtlInf")[:_MAX_SAID])


def refused_payments(report: StatusReport, payments: list[str]) -> dict[str, str]:
    """
    Return which payments of a file are refused, each with its reason.

    Refusing a file or part refuses all its payments, except those to which the report gives another status.
    'Accepted' or 'settled' here does not mark a payment as paid: only an entry on the account does.
    """
    refused: dict[str, str] = {}
    levels = [*([report.group] if report.group else []), *(status for _, status in report.parts)]
    for status in levels:
        if status.verdict is Verdict.REFUSED:
            refused |= dict.fromkeys(payments, status.reason or NO_REASON)
        elif status.verdict is Verdict.REPEATED:
            return {}
    known = set(payments)
    for end_to_end_id, _, status in report.payments:
        if end_to_end_id not in known:
            continue
        if status.verdict is Verdict.REFUSED:
            refused[end_to_end_id] = status.reason or refused.get(end_to_end_id) or NO_REASON
        elif status.verdict is not Verdict.UNKNOWN:
            refused.pop(end_to_end_id, None)
    return refused


def summary(report: StatusReport, payments: int, refused: int) -> tuple[str, str]:
    """Return the answer in a word and in a sentence."""
    statuses = [*([report.group] if report.group else []), *(status for _, status in report.parts)]
    said = next((status.said or status.reason for status in statuses if status.said or status.reason), "")
    if any(status.verdict is Verdict.REPEATED for status in statuses):
        return "repeated", f"the bank had this file before, which says nothing of its payments: {said}"
    if refused:
        word = "refused" if refused == payments else "partly"
        return word, f"{refused} of {payments} payments refused{f': {said}' if said else ''}"
    return "accepted", f"{payments} payments accepted{f': {said}' if said else ''}"
