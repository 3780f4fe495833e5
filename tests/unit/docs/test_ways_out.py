"""The runbook's table lists every state and reason for waiting, each with the commands that resolve it."""

import re
from pathlib import Path

import typer.main

from holdfast.cli import app as cli
from holdfast.office.history.timeline import WAITS
from ledger.states import HoldState, LineState, RefundState, TransferState
from ledger.waiting import Why
from workers.payout.gate.decisions import GateReason

NAMES = {
    "order": set(Why),
    "hold": set(HoldState),
    "withdrawal": WAITS.keys() - set(Why),
    "refund": set(RefundState),
    "transfer": {*TransferState, *GateReason},
    "line": set(LineState),
}
FINAL = {
    "hold": {"refunded", "cancelled"},
    "refund": {"settled", "rejected", "cancelled"},
    "transfer": {"settled", "failed", "returned"},
    "line": {"applied"},
}


def rows():
    runbook = (Path(__file__).parents[3] / "docs/runbook.md").read_text()
    section = runbook.split("\n## Ways out\n")[1].split("\n## ")[0]
    for row in re.findall(r"^\| (\w+) \| (`.*) \| .* \| (.*) \|$", section, flags=re.MULTILINE)[1:]:
        yield from ((row[0], name, row[2]) for name in re.findall(r"`(\w+)`", row[1]))


def test_runbook_table_lists_each_state_and_waiting_reason_exactly_once():
    listed = sorted((subject, name) for subject, name, _ in rows())
    assert listed == sorted((subject, name) for subject, names in NAMES.items() for name in names)


def test_each_non_final_state_lists_existing_commands_that_resolve_it():
    holdfast = typer.main.get_command(cli.build_app())
    for subject, name, end in rows():
        commands = [span.split() for span in re.findall(r"`([^`]+)`", end) if " " in span]
        is_final = name in FINAL.get(subject, ())
        assert end.startswith("final") == is_final, (subject, name)
        assert bool(commands) == (not is_final), (subject, name)
        for arguments in commands:
            command = holdfast
            for argument in arguments:
                command = command.commands[argument]
            assert not hasattr(command, "commands"), arguments
