"""Statement entries reach `holdfast.inbound`: signed, in batches, and again on request."""

import json
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from infra.crypto.signatures import Scheme, VerifyingKey, parse_ed25519_public, verify
from schemas.bank_credited import BankCredited
from schemas.bank_debited import BankDebited
from schemas.bank_statement_closed import BankStatementClosed
from schemas.envelope import Envelope, parse_message
from schemas.inbound import validate_data
from tests.integration.banks.simulated.bank_process import BankProcess, credits_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.inbound import Inbound


@pytest.fixture
def inbound_queue(broker_url: str) -> Iterator[Inbound]:
    """Everything that is published to `holdfast.inbound` from here on."""
    inbound = Inbound(broker_url)
    yield inbound
    inbound.close()


def read_authentic(bank: BankProcess, message: tuple[Any, Any, bytes]) -> list[Envelope]:
    """Read a message as Holdfast would: signature first."""
    method, properties, body = message
    verified = verify(
        body=body,
        headers=properties.headers,
        keys=[VerifyingKey("k", Scheme.ED25519, frozenset(), parse_ed25519_public(bank.public_key))],
        now=datetime.now(UTC),
        max_age_s=60,
        max_ahead_s=5,
        scopes=None,
    )
    envelopes = [
        event for event in parse_message(body, properties.content_type) if isinstance(event, Envelope)
    ]
    if len(envelopes) == 1:
        assert verified.webhook_id == envelopes[0].id
    assert {envelope.source for envelope in envelopes} == {"/banks/sim"}
    assert {envelope.type for envelope in envelopes} == {method.routing_key}
    assert properties.delivery_mode == 2
    return envelopes


def collect_events(bank: BankProcess, inbound: Inbound, count: int) -> list[Envelope]:
    events: list[Envelope] = []
    deadline = time.monotonic() + 20
    while len(events) < count:
        assert time.monotonic() < deadline, f"{len(events)} of {count} events"
        message = inbound.take()
        if message is None:
            time.sleep(0.01)
        else:
            events += read_authentic(bank, message)
    return events


def test_credits_and_debits_are_published_signed_with_their_entry_ids(
    bank: BankProcess, inbound_queue: Inbound
) -> None:
    (line,) = bank.post("/credits", credits_of("RF-1"))["statement_lines"]
    (event,) = collect_events(bank, inbound_queue, 1)
    credited = BankCredited.model_validate_json(json.dumps(event.data))
    assert (credited.bank_reference, credited.amount, credited.statement_line) == ("RF-1", 500, line)

    bank.post("/debits", credits_of("RF-1"))
    (event,) = collect_events(bank, inbound_queue, 1)
    debited = BankDebited.model_validate_json(json.dumps(event.data))
    assert (debited.bank_reference, debited.reason) == ("RF-1", "MD06")
    wait_until(lambda: bank.counts()["unpublished"] == 0, timeout_s=15)


def test_optional_entry_fields_are_published_unchanged(bank: BankProcess, inbound_queue: Inbound) -> None:
    more = {"account": "A1", "text": "two\nlines", "end_to_end_id": "NOTPROVIDED", "kind": "payment"}
    credit = credits_of("")[0] | more | {"collection_account": "VIBAN-1"}
    (line,) = bank.post("/credits", [credit])["statement_lines"]
    (event,) = collect_events(bank, inbound_queue, 1)
    assert event.data == credit | {"statement_line": line, "booked_at": event.data["booked_at"]}

    debit = credits_of("")[0] | {"account": "A1", "kind": "reversal", "takes_back": line, "reason": "MD06"}
    (taken,) = bank.post("/debits", [debit])["statement_lines"]
    (event,) = collect_events(bank, inbound_queue, 1)
    assert event.data == debit | {"statement_line": taken, "booked_at": event.data["booked_at"]}


def test_closing_a_statement_publishes_it_and_republishes_its_entries(
    bank: BankProcess, inbound_queue: Inbound
) -> None:
    bank.post("/credits", [credits_of("RF-1")[0] | {"account": "A1"}])
    (line,) = collect_events(bank, inbound_queue, 1)
    # The entry arrives before the bank has recorded the broker's confirmation. Until then it keeps its place
    # in the bank's queue, ahead of the statement.
    wait_until(lambda: bank.counts()["unpublished"] == 0, timeout_s=15)
    [statement] = bank.post("/statements", {"account": "A1"})["statements"]
    closed, again = collect_events(bank, inbound_queue, 2)
    assert (closed.type, closed.data) == ("bank.statement_closed", statement)
    assert isinstance(validate_data(closed.type, closed.data), BankStatementClosed)
    emitted = line.data | {"statement_id": statement["statement_id"]}
    assert (again.id, again.data) == (line.id, emitted)


def test_many_credits_arrive_in_batches_under_one_signature_each(
    bank: BankProcess, inbound_queue: Inbound
) -> None:
    names = [f"RF-{number}" for number in range(600)]
    lines = bank.post("/credits", credits_of(*names))["statement_lines"]
    events = collect_events(bank, inbound_queue, len(names))
    assert [event.data["statement_line"] for event in events] == lines
    assert len({event.id for event in events}) == len(names)


def test_unpublished_credits_survive_a_broker_refusal_and_a_kill(
    bank: BankProcess, make_vhost: Callable[[], str]
) -> None:
    """
    The broker refuses the credits until the test declares the exchange. They must then arrive under
    their original ids.
    """
    bank.stop()
    bank.environment["HOLDFAST_BROKER_URL"] = make_vhost()
    bank.start()
    lines = bank.post("/credits", credits_of("RF-1", "RF-2"), **{"Idempotency-Key": "k"})["statement_lines"]
    bank.kill()
    bank.start()
    assert (
        bank.post("/credits", credits_of("RF-1", "RF-2"), **{"Idempotency-Key": "k"})["statement_lines"]
        == lines
    )
    assert bank.counts()["unpublished"] == 2

    inbound = Inbound(bank.environment["HOLDFAST_BROKER_URL"])
    events = collect_events(bank, inbound, 2)
    assert [event.data["statement_line"] for event in events] == lines
    wait_until(lambda: bank.counts()["unpublished"] == 0, timeout_s=15)
    inbound.close()


def test_the_statement_is_published_again_under_the_same_ids(
    bank: BankProcess, inbound_queue: Inbound
) -> None:
    bank.post("/credits", credits_of("RF-1", "RF-2"))
    first = collect_events(bank, inbound_queue, 2)
    wait_until(lambda: bank.counts()["unpublished"] == 0, timeout_s=15)
    assert bank.post("/statement/again", {}) == {"statement_lines": 2}
    again = collect_events(bank, inbound_queue, 2)
    assert [(event.id, event.data) for event in again] == [(event.id, event.data) for event in first]
    wait_until(lambda: bank.counts()["unpublished"] == 0, timeout_s=15)
