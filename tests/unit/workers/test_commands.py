"""Encoding and validation of the commands on internal queues."""

import json
from typing import Any
from uuid import UUID, uuid4

import pytest
from hypothesis import given
from hypothesis import strategies as st

from infra.messaging.commands import MAX_IDS, InternalCommand, MalformedCommand, decode_command
from workers.messages import (
    COMMANDS,
    CheckCreditReturn,
    CheckRefund,
    CheckTransfer,
    CollectReturns,
    HoldFunds,
)

ID = "0193587a-0000-7000-8000-000000000001"


# A field that names rows: by their id, or a refund by its key, since its id is the shop's own.
_OF_ROWS = ("_ids", "_keys")


def _a_command(kind: type[InternalCommand]) -> InternalCommand:
    fields: dict[str, Any] = {name: (UUID(ID),) for name in kind.model_fields if name.endswith(_OF_ROWS)}
    return kind(**fields)


HOSTILE_BODIES = [
    b"",
    b"{",
    b"null",
    b"[]",
    b'"x"',
    b"\xff",
    b"\x00",
    b"[" * 100_000,
    b'{"payment_ids": null}',
    b'{"payment_ids": "%s"}' % ID.encode(),
    b'{"payment_ids": {"0": "%s"}}' % ID.encode(),
    b'{"payment_ids": [7]}',
    b'{"payment_ids": ["x"]}',
    b'{"payment_ids": ["%s\\n"]}' % ID.encode(),
    b'{"payment_ids": ["%s"], "options": {"pipe_target": null}}' % ID.encode(),
    b'{"payment_ids": ["%s"], "a\\u000ab": 1}' % ID.encode(),
    b'{"queue_name": "escrow.hold", "actor_name": ["hold_funds"], "args": [], "options": null}',
    b'{"%s": 1}' % (b"k" * 100_000),
]


@pytest.mark.parametrize("kind", COMMANDS.values(), ids=COMMANDS)
def test_command_round_trips_through_json(kind: type[InternalCommand]) -> None:
    command = _a_command(kind)
    assert decode_command(kind, command.model_dump_json().encode()) == command


@pytest.mark.parametrize("kind", [kind for kind in COMMANDS.values() if kind is not CollectReturns])
def test_a_command_carries_one_to_512_ids(kind: type[InternalCommand]) -> None:
    (name,) = [name for name in kind.model_fields if name.endswith(_OF_ROWS)]
    most = json.dumps({name: [str(uuid4()) for _ in range(MAX_IDS)]}).encode()
    assert len(getattr(decode_command(kind, most), name)) == MAX_IDS
    for count in (0, MAX_IDS + 1):
        with pytest.raises(MalformedCommand, match=name):
            decode_command(kind, json.dumps({name: [ID] * count}).encode())


@pytest.mark.parametrize("body", HOSTILE_BODIES, ids=lambda body: ascii(body)[:40])
def test_invalid_body_is_a_malformed_command_with_a_short_message(body: bytes) -> None:
    with pytest.raises(MalformedCommand) as caught:
        decode_command(HoldFunds, body)
    assert str(caught.value).startswith("hold_funds: ")
    assert str(caught.value).isprintable()
    assert len(str(caught.value)) < 400


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_only_malformed_command(body: bytes) -> None:
    with pytest.raises(MalformedCommand):
        decode_command(HoldFunds, body)


@pytest.mark.parametrize("tries", ["null", '"1"', "1.0", "true", "-1", "1000001", "9" * 5_000, "[]"])
def test_the_count_of_tries_is_a_small_whole_number(tries: str) -> None:
    with pytest.raises(MalformedCommand):
        decode_command(CheckTransfer, f'{{"payout_ids": ["{ID}"], "tries": {tries}}}'.encode())


def test_count_of_tries_defaults_to_zero() -> None:
    assert decode_command(CheckTransfer, f'{{"payout_ids": ["{ID}"]}}'.encode()).tries == 0


def test_commands_carry_only_row_ids_and_a_retry_count() -> None:
    """
    Commands carry no amounts or accounts, so a forged command can do nothing that the database
    rows do not already allow.
    """
    for kind in COMMANDS.values():
        for name in kind.model_fields:
            assert name.endswith(_OF_ROWS) or (kind, name) in {
                (CheckTransfer, "tries"),
                (CheckRefund, "tries"),
                (CheckCreditReturn, "tries"),
            }
