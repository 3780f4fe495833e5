"""Encoding of internal commands and of the events that shops receive."""

import json
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from schemas.outgoing import (
    OUTGOING,
    FastHeldPart,
    FastHoldReleased,
    FastOrderHeld,
    HeldPart,
    HoldReleased,
    OrderHeld,
    OrderRejected,
    WithdrawalRejected,
    encode_fast,
)
from schemas.reasons import Reason
from workers.messages import COMMANDS

_IDS = st.text(st.characters(min_codepoint=32, max_codepoint=126), min_size=1, max_size=64)


def test_each_command_and_event_is_registered_under_its_own_name() -> None:
    assert [kind.NAME for kind in COMMANDS.values()] == list(COMMANDS)
    assert [model.TYPE for model in OUTGOING.values()] == list(OUTGOING)


def test_times_are_encoded_as_utc_rfc_3339_and_absent_fields_omitted() -> None:
    held = OrderHeld(
        order_id="o-1",
        event_id="e-1",
        protection_days=3,
        release_at=datetime(2026, 11, 26, 8, tzinfo=UTC),
        funded=False,
        holds=(),
    )
    assert json.loads(held.model_dump_json())["release_at"] == "2026-11-26T08:00:00Z"
    rejected = WithdrawalRejected(withdrawal_id="w-1", event_id="e-1", reason=Reason.INVALID_DATA, detail="x")
    assert json.loads(rejected.model_dump_json(exclude_none=True)) == {
        "withdrawal_id": "w-1",
        "event_id": "e-1",
        "reason": "invalid_data",
        "detail": "x",
    }


def test_outgoing_event_with_an_undeclared_field_is_refused() -> None:
    with pytest.raises(ValidationError, match="note"):
        OrderRejected.model_validate(
            {"order_id": "o", "event_id": "e", "reason": "locked", "detail": "", "note": "x"}
        )


@given(
    order_id=_IDS,
    event_id=_IDS,
    protection_days=st.integers(3, 7),
    release_at=st.datetimes(timezones=st.just(UTC)),
    funded=st.booleans(),
    parts=st.lists(
        st.tuples(st.uuids(), _IDS, st.integers(1, 10**15), st.sampled_from(["EUR", "JPY"])),
        min_size=1,
        max_size=3,
    ),
)
def test_fast_encoding_of_order_held_matches_its_model(  # noqa: PLR0917 - what it is made of
    order_id: str,
    event_id: str,
    protection_days: int,
    release_at: datetime,
    funded: bool,  # noqa: FBT001 - drawn
    parts: list[tuple[UUID, str, int, str]],
) -> None:
    written = encode_fast(
        FastOrderHeld(
            order_id=order_id,
            event_id=event_id,
            protection_days=protection_days,
            release_at=release_at,
            funded=funded,
            holds=[FastHeldPart(*part) for part in parts],
        )
    )
    model = OrderHeld(
        order_id=order_id,
        event_id=event_id,
        protection_days=protection_days,
        release_at=release_at,
        funded=funded,
        holds=tuple(
            HeldPart(hold_id=str(hold_id), seller_id=seller, amount=amount, currency=currency)
            for hold_id, seller, amount, currency in parts
        ),
    )
    assert written == model.model_dump_json(exclude_none=True)


@given(
    hold_id=st.uuids(),
    order_id=_IDS,
    seller_id=_IDS,
    amount=st.integers(0, 10**15),
    fee=st.integers(0, 10**15),
    released_at=st.datetimes(timezones=st.just(UTC)),
)
def test_fast_encoding_of_hold_released_matches_its_model(hold_id: UUID, **values: Any) -> None:
    model = HoldReleased(hold_id=str(hold_id), currency="EUR", **values)
    written = encode_fast(FastHoldReleased(hold_id=hold_id, currency="EUR", **values))
    assert written == model.model_dump_json(exclude_none=True)
