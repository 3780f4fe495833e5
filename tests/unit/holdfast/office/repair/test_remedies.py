"""Every finding of `recover report`, and every refusal of a recovery command, says what to do next."""

import ast
import inspect
import re
from datetime import UTC, date, datetime

import pytest

from holdfast.office.bank.files import bank_list_commands
from holdfast.office.payouts import commands as payouts
from holdfast.office.refunds.decision_commands import adopt_refund
from holdfast.office.repair import cli, commands, overrides, paid_accounts, replay_cli
from schemas.inbound import INBOUND
from tests.unit.docs.command_lines import HOLDFAST
from tools import commands_page
from workers.ordering.lost_decision_store import OperatorDecision
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery import decisions, restore_reconciliation
from workers.recovery.decisions import DiscrepancyKind, KnownTransfer, OpenCredit, UnknownDebit
from workers.recovery.replay import remedies
from workers.recovery.replay.decisions import FindingKind, Summary, UnreproducedEvent

COMMAND_NAMES = {name for name, _ in commands_page.commands(HOLDFAST)}
REFUSING_CODE = [
    cli,
    commands,
    replay_cli,
    paid_accounts,
    bank_list_commands,
    restore_reconciliation,
    overrides.read_override,
    payouts.adopt_payout,
    payouts._lock_known,
    adopt_refund,
]
# A clause that begins with an imperative.
NEXT_STEP = re.compile(
    r"(^|[:;,.] )(ask|check|confirm|correct|give|have|list|remove|run|search|see|set|start|try|use|wait) ",
    re.IGNORECASE,
)


def transfer_findings():
    states = {"a": decisions.SET_ASIDE, "b": "rejected", "c": "failed", "d": "settled", "e": "settled"}
    known = [KnownTransfer(id_, state, 100, "EUR") for id_, state in states.items()]
    amounts_minor = {"a": 100, "b": 100, "c": 100, "d": 200, "f": 100}
    listed = [
        ListedTransfer(
            position=1, end_to_end_id=id_, status=BankStatus.SETTLED, amount_minor=amount, currency="EUR"
        )
        for id_, amount in amounts_minor.items()
    ]
    return decisions.compare_transfers(known, listed)


def event_findings():
    types = {model.HANDLING.queue: type_ for type_, model in INBOUND.items()}
    lost = Summary("withdrawal.requested", "e-1")
    events = [
        *(UnreproducedEvent(kind, "acme", lost) for kind in FindingKind),
        *(
            UnreproducedEvent(FindingKind.DISPLACED, "acme", Summary(types[queue], "e-1"))
            for queue in remedies.REMEDIES
        ),
        UnreproducedEvent(FindingKind.DISPLACED, "acme", lost, is_transfer_taken=True),
        UnreproducedEvent(FindingKind.DISPLACED, "acme", lost, gate_refusal="not finalized"),
    ]
    return [remedies.to_decision(event, None) for event in events]


REFUND = OperatorDecision("acme", "o-1", "refund", "r-1", "EUR", ())
FINDINGS = [
    *transfer_findings(),
    *event_findings(),
    *decisions.credits_without_orders([OpenCredit("haus", "1", "ACME1", 100, "EUR", datetime.now(UTC))]),
    decisions.debit_without_payment(UnknownDebit("haus", "2", 100, "EUR", None, date(2026, 11, 23))),
    decisions.payments_in_doubt("so far", is_listed=False),
    decisions.payments_in_doubt("so far", is_listed=True),
    decisions.unverified_payee("a", "1.00 EUR", "HF1", differs=False),
    decisions.unverified_payee("a", "1.00 EUR", "HF1", differs=True),
    decisions.lost_decision(REFUND, is_overtaken=False),
    decisions.lost_decision(REFUND, is_overtaken=True),
    decisions.dump_of_another_server(),
    remedies.transfer_with_taken_id("a"),
    remedies.NOT_VERIFIED,
]


def find_refusals(code):
    """Return the fixed text of each message that a module or function raises."""
    messages = []
    for node in ast.walk(ast.parse(inspect.getsource(code))):
        if isinstance(node, ast.Raise) and isinstance(node.exc, ast.Call):
            if ast.unparse(node.exc.func) == "typer.Exit":
                continue
            message = node.exc.args[0]
            parts = message.values if isinstance(message, ast.JoinedStr) else [message]
            messages.append("".join(part.value if isinstance(part, ast.Constant) else "…" for part in parts))
    return messages


def find_named_commands(message):
    return set(re.findall(r"`holdfast ([a-z -]+?)(?: --[^`]*)?`", message))


def test_examples_cover_every_kind_of_finding():
    assert {finding.what for finding in FINDINGS} == set(DiscrepancyKind)


@pytest.mark.parametrize("finding", FINDINGS, ids=lambda finding: finding.what)
def test_remedy_names_commands_that_exist(finding):
    named = find_named_commands(finding.remedy)
    assert named
    assert named <= COMMAND_NAMES


def test_report_prints_every_remedy_in_full(capsys):
    cli._print_decisions(FINDINGS)
    printed = capsys.readouterr().out
    assert [finding.what for finding in FINDINGS if finding.remedy not in printed] == []
    assert "`holdfast recover resume` the --override" in printed


@pytest.mark.parametrize("code", REFUSING_CODE, ids=lambda code: code.__name__)
def test_every_refusal_gives_a_next_step(code):
    # `check_overrides` writes the rest of that one, and test_overrides.py checks it.
    messages = [message for message in find_refusals(code) if message != "payouts cannot resume. …"]
    assert [message for message in messages if not NEXT_STEP.search(message)] == []
    assert find_named_commands(" ".join(messages)) <= COMMAND_NAMES


def test_refusal_without_a_next_step_is_detected():
    assert "give either --withdrawal or --transfer" in find_refusals(commands)
    assert not NEXT_STEP.search("no replay is running")
    assert not NEXT_STEP.search("the replay's record is gone: the database has lost data again")
