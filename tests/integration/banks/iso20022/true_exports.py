"""Delivers a `TrueBank`'s exports, and compares what is booked with its true entries."""

import json
from collections import Counter
from datetime import date

from accounting.actions.disclosure import ReplyKey
from banks.iso20022.statements.feed import STATEMENT_CLOSED
from tests.integration.banks.iso20022.exported_ranges import breaks
from tests.workflow_support.iso_connector import publish
from tests.workflow_support.true_bank import DAYS


def book_by(bank, form):
    if bank.profile.statements.book_by != form or bank.profile.statements.every_business_day:
        bank.configure(f'book_by = "{form}"\nevery_business_day = false')


def deliver(bank, *exports):
    for export in exports:
        book_by(bank, export.form)
        summary = bank.send(export.content)
    return summary


def add_as_previewed(bank, harness, export):
    """Have operators add an export, and check that it books what its dry run has shown."""
    book_by(bank, export.form)
    key = ReplyKey()
    answer = bank.dry_run(export.content, reply_key=key.public)
    assert answer.refusal is None
    before = len(bank.emitted())
    bank.add(harness, export.content)
    bank.read_added()
    new = [(line["booked_at"][:10], line["amount"], line["text"]) for line in bank.emitted()[before:]]
    shown = key.open(json.dumps(answer.entries))["entries"]
    assert [(entry["day"], abs(entry["amount"]), entry["text"]) for entry in shown] == new
    [statement] = answer.members[0].statements
    assert statement.new.credited + statement.new.debited == sum(amount for _, amount, _ in new)
    assert statement.warnings == []


def booked(bank):
    return Counter(
        (
            date.fromisoformat(line["booked_at"][:10]),
            line["amount"] // (100 if line["kind"] == "payment" else -100),
            line["bank_reference"] if line["kind"] == "payment" else "",
        )
        for line in bank.emitted()
    )


def as_booked(transfers):
    return Counter((transfer.day, transfer.euros, transfer.reference) for transfer in transfers)


def refusals(bank):
    return bank.query("SELECT sentence FROM connector.received_files WHERE state <> 'read'")


def check_complete(bank, true_bank):
    assert refusals(bank) == []
    assert booked(bank) == as_booked(true_bank.transfers)
    assert breaks(bank) == []
    closed = [event.data for event in publish(bank) if event.type == STATEMENT_CLOSED]
    assert sum(statement["entries"] for statement in closed) == len(true_bank.transfers)
    last_day = max(statement["to"] for statement in closed)
    closings = [statement["closing"] for statement in closed if statement["to"] == last_day]
    assert 100 * true_bank.closing_balance(DAYS[-1]) in closings
