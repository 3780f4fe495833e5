"""Statement entries about outgoing transfers."""

from typing import Any

from tests.workflow_support.events import fresh

BY_TWO = ("--why", "the bank's letter", "--operator", "ada", "--second-operator", "grace", "--json")


def line(kind: str, account: str, end_to_end_id: str, amount: int, **more: Any) -> dict[str, Any]:
    emitted = {"bank_reference": "", "amount": amount, "currency": "CNY", "booked_at": "2026-11-23T08:00:00Z"}
    emitted |= {"statement_line": fresh("line"), "account": account, "kind": kind}
    return emitted | {"end_to_end_id": end_to_end_id} | more
