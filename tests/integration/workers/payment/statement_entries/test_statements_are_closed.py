"""A closing statement is stored once, and counts as closed when all its entries have arrived."""

from typing import Any

from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    fresh,
    order_data,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from workers.payment.statement_entries.store import close_statements

DAY = "2026-11-23"


def is_closed(harness: Harness, statement: dict[str, Any]) -> bool:
    with harness.engine.begin() as connection:
        close_statements(connection)
    closed = "SELECT closed_at IS NOT NULL FROM bank_statements WHERE statement_id = :id"
    return bool(harness.value(closed, id=statement["statement_id"]))


def test_statement_closes_when_its_last_entry_arrives_in_any_order(harness: Harness) -> None:
    account = fresh("ACC")
    statement = statement_data(account, DAY, 500, 10_000, 10_000, -300)
    emitted = {"account": account.lower(), "statement_id": statement["statement_id"]}
    first, second = (credit_data(order_data(), **emitted) for _ in range(2))
    harness.send_bank_events(bank_credited(first))
    harness.send_bank_events(statement_closed(statement))
    assert not is_closed(harness, statement)
    # Of another account, and of another statement.
    harness.send_bank_events(bank_credited(credit_data(order_data(), **emitted | {"account": fresh("ACC")})))
    harness.send_bank_events(
        bank_credited(credit_data(order_data(), **emitted | {"statement_id": fresh("st")}))
    )
    fee = {"bank_reference": "", "amount": 300, "currency": "CNY", "reason": "fee", "kind": "charge"}
    harness.send_bank_events(
        bank_debited(fee | emitted | {"booked_at": f"{DAY}T08:00:00Z", "statement_line": fresh("l")})
    )
    assert not is_closed(harness, statement)
    # The bank says later which statement has the line.
    harness.send_bank_events(bank_credited({k: v for k, v in second.items() if k != "statement_id"}))
    assert not is_closed(harness, statement)
    harness.send_bank_events(bank_credited(second))
    assert is_closed(harness, statement)


def test_repeated_statement_is_deduplicated_and_a_changed_one_refused(harness: Harness) -> None:
    statement = statement_data(fresh("ACC"), DAY, 0, 100)
    key = {"id": statement["statement_id"]}
    refused = "SELECT count(*) FROM recorded_messages WHERE reason = 'conflicting_duplicate'"
    before = harness.value(refused)
    harness.send_bank_events(statement_closed(statement), statement_closed(statement))
    harness.send_bank_events(statement_closed(statement | {"account": statement["account"].lower()}))
    assert harness.value(refused) == before
    harness.send_bank_events(statement_closed(statement | {"closing": 7}))
    assert harness.value(refused) == before + 1
    kept = "SELECT closing_minor FROM bank_statements WHERE statement_id = :id"
    assert [row.closing_minor for row in harness.execute(kept, **key)] == [100]
    # Of another account it is another statement.
    harness.send_bank_events(statement_closed(statement | {"account": fresh("ACC")}))
    assert len(harness.execute(kept, **key)) == 2
