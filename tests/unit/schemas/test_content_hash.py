"""The content hash depends on an event's values, and not on how they are written."""

import itertools
import json
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from schemas.event_data import EventData
from schemas.inbound import INBOUND, hash_of_raw
from tests.unit.schemas.schema_examples import SEALED, VALID_DATA, parse_and_validate, valid_data, with_value

# The hashes of the examples, kept for ever: a stored hash must mean the same content years later. A change
# here turns every honest repeat of an older message into a conflicting duplicate.
PINNED: dict[str, str] = {
    "order.paid": "c14e5de02ce7c66dc066a22466e46dbd4f84349884513b1bc0172ef3cafbe805",
    "bank.credited": "5d5fab37b232ba9416aad11c81fcae9dd12f8095932bdcfef3beedb1abc43988",
    "bank.debited": "954fdd6dd447142493c23b79181fd5b4a18b207a76ce07d02f5664185c7ab333",
    "bank.statement_closed": "7c978a81b394b48bfbe5d648b7bd2fda385e76290fb389b81adeefce1e674044",
    "provider.settled": "284cf7f8d595cf6bfe76294bc281c33ff28696f510555ec3c5c71af0c0b6b6e1",
    "seller.enrolled": "9928bc62fbc0168804999e1f3fc3d26e467ccf1b335f835e72caa7e106a4d859",
    "seller.password_changed": "0ba04594c73d1d4852b0e865dec5e8d59277b39def2343bac70beaec7f80d334",
    "seller.destination_removed": "fe1b0cb794bbdfe43bccb4ba86a7771cc38c5733e06c71667b79e173a6193118",
    "seller.link_requested": "3ff0fb46da6531c87025a04edc24e3ac66f024d2ee08f96f5878255edb691ae5",
    "seller.verification_changed": "cd228a693904042a41034a5bdb200c715bb790c93030a01e57050538536c9f65",
    "seller.schedule_set": "c86e6b72467a5237bfb93f6e5c672f566c826ac7d64ad1dadd74bc0d85cfc2cb",
    "seller.schedule_cancelled": "95ec74768c8b86c3a3918981f29fda8fa44b9472fbe3660b1c730e0a16bb102e",
    "seller.reset_requested": "29c8a908a6e7d3e7a67eaa7231f4eb27ad25134adeb195b7afd0e80ec4254791",
    "seller.passkey_set": "79f551ca0fd7512e729260e727492064846d069547c870048c28d9d62eb9e991",
    "withdrawal.requested": "a1e3f1e6f67d630f31de9d587a3fb7617928358da58ab0125a69b0f224f181be",
    "dispute.opened": "735b174dd5ea21881a2cafa4e33d7b00d1e4ddc92ac309c54164216910606d88",
    "dispute.resolved": "d9a6e8ddb7c3e47f2b7ec1601bc8e82fca099a79e7258988009d02853b816923",
    "refund.requested": "cab376d9b05782b8febaa192049014dbd9a169aa03dab1a9a55294f85f620477",
    "order.delivered": "77b862c28b9051f0b2ed47d8c650a4d01e61f4bcc3e39e2e7eb73dc2d47d6724",
    "order.postponed": "af2d0e1e268eb6b116797ebb1a998a95f54d3b4330afef891657dad03f308170",
    "order.cancelled": "48bab5b395470c3e2e9b8c7e854c6d33343e2884f233678d74c26f467f3e397b",
    "loss.assigned": "93d1d32e4c39358fe27bd7e205beb718a3029f89f2cfb9edf4727c7b415e2a57",
    "loss.withdrawn": "fa43f5bdbf06e8c597e9f06c15ae2feb95cc8126e79333bfb271de357221079b",
    "notice.reported": "1d42e81fdb73657e3c24c13ea40f131b0e1da1b79c769fb316b5cb9938bb3aef",
    "credit.requested": "b18104916a186a6c79c0ac13116957bb9f19ceb70b08ac1a20c54a42dce1d1c2",
    "balance.requested": "a968a3f698ea18cf7ac304d240fe621a0b73e0450a922b0ae4def2eb305d1617",
    "statement.requested": "abaa143aa7dc31d1bce8a19ebe1e4253da51cf2136a7596d4267c9b376850f93",
    "order.status_requested": "a2af10ed763e251b3ab9bc1e0612d8f2d68bc9f636353312b9da8a8a156f995f",
    "withdrawal.status_requested": "baff630f9eedab91ceb83fa180c2cb279def0f387e0bceb3385b24a1b8b1cc86",
    "events.requested": "95327d887f033fd72e004fa6e0b81cf838af79027b2463164603336f68647935",
}


def hash_of(type_: str, data: dict[str, Any]) -> bytes:
    checked = parse_and_validate(type_, data)
    assert isinstance(checked, EventData), checked
    return checked.content_hash()


def _shuffled(value: Any, draw: Any) -> Any:
    if isinstance(value, dict):
        return {name: _shuffled(value[name], draw) for name in draw(st.permutations(sorted(value)))}
    return [_shuffled(item, draw) for item in value] if isinstance(value, list) else value


@pytest.mark.parametrize("type_", INBOUND)
def test_hash_of_each_example_matches_its_pinned_value(type_: str) -> None:
    assert hash_of(type_, VALID_DATA[type_]).hex() == PINNED[type_]


@given(st.data())
def test_field_order_does_not_change_the_hash(drawn: Any) -> None:
    type_ = drawn.draw(st.sampled_from(sorted(INBOUND)))
    assert hash_of(type_, _shuffled(VALID_DATA[type_], drawn.draw)) == hash_of(type_, VALID_DATA[type_])


@given(
    st.datetimes(datetime(1900, 1, 1), datetime(2100, 1, 1)),  # noqa: DTZ001 - the offset is drawn apart
    st.integers(-23 * 60, 23 * 60),
    st.integers(-23 * 60, 23 * 60),
)
def test_utc_offset_of_a_time_does_not_change_the_hash(
    moment: datetime, one_minutes: int, other_minutes: int
) -> None:
    instant = moment.replace(tzinfo=UTC)
    written = [
        instant.astimezone(timezone(timedelta(minutes=minutes))).isoformat()
        for minutes in (0, one_minutes, other_minutes)
    ]
    assert len({hash_of("order.paid", valid_data("order.paid") | {"paid_at": text}) for text in written}) == 1


def test_equivalent_time_formats_give_the_same_hash() -> None:
    spellings = ("2026-11-23T08:00:00Z", "2026-11-23t08:00:00z", "2026-11-23T08:00:00.000+00:00")
    data = valid_data("order.paid")
    assert len({hash_of("order.paid", data | {"paid_at": text}) for text in spellings}) == 1


@given(st.data())
def test_orders_have_equal_hashes_only_if_their_values_are_equal(drawn: Any) -> None:
    ids = st.text(st.characters(min_codepoint=32, max_codepoint=126), min_size=1, max_size=64)
    first, other = (
        {
            "order_id": drawn.draw(ids),
            "buyer_id": drawn.draw(ids),
            "currency": drawn.draw(st.sampled_from(["EUR", "CNY", "JPY"])),
            "paid_at": drawn.draw(st.sampled_from(["2026-11-23T08:00:00Z", "2026-11-23T08:00:00.000001Z"])),
            "bank_reference": drawn.draw(st.sampled_from(["RF1", "rf1", "RF1 "])),
            **drawn.draw(st.sampled_from([{}, {"protection_days": 3}, {"protection_days": 7}])),
            **_an_amount(drawn.draw(st.lists(st.integers(1, 5), min_size=1, max_size=3))),
        }
        for _ in range(2)
    )
    assert (hash_of("order.paid", first) == hash_of("order.paid", other)) == (first == other)


def _an_amount(parts: list[int]) -> dict[str, Any]:
    splits = [{"seller_id": f"s-{number}", "amount": part} for number, part in enumerate(parts)]
    return {"amount": sum(parts), "splits": splits}


OTHER_VALUES = (
    "other",
    2,
    "JPY",
    "2026-11-23T08:00:01Z",
    7,
    ["s-1"],
    [{"seller_id": "s-1", "amount": 2}],
)


@pytest.mark.parametrize("type_", INBOUND)
def test_every_field_changes_the_hash_unless_it_is_excluded(type_: str) -> None:
    for path, value in itertools.product(VALID_DATA[type_], OTHER_VALUES):
        data = with_value(VALID_DATA[type_], path, value)
        checked = parse_and_validate(type_, data)
        if not isinstance(checked, EventData):
            continue  # not a value of this field
        same = checked.content_hash() == hash_of(type_, VALID_DATA[type_])
        assert same == (path in checked.NO_CONTENT or data == VALID_DATA[type_]), (path, value)


@pytest.mark.parametrize(
    "type_", [event_type for event_type in INBOUND if "passkey_signature" in INBOUND[event_type].model_fields]
)
def test_passkey_signature_does_not_change_the_hash(type_):
    signed = VALID_DATA[type_] | {"passkey_signature": "aa.bb.cc"}
    assert hash_of(type_, signed) == hash_of(type_, VALID_DATA[type_])


def test_encrypted_part_of_a_withdrawal_request_does_not_affect_the_hash() -> None:
    data = valid_data("withdrawal.requested")
    assert hash_of("withdrawal.requested", data | {"sealed": "x" + SEALED}) == hash_of(
        "withdrawal.requested", data
    )


def test_array_order_changes_the_hash() -> None:
    data = valid_data("order.paid")
    turned = data | {"splits": data["splits"][::-1]}
    assert hash_of("order.paid", turned) != hash_of("order.paid", data)


def test_explicit_default_hashes_differently_from_an_omitted_field() -> None:
    """
    Defaults are not filled in before hashing, because a shop's default protection period can
    change, and a resent message must keep its hash.
    """
    data = valid_data("order.paid")
    del data["protection_days"]
    assert hash_of("order.paid", data) != hash_of("order.paid", data | {"protection_days": 7})


def test_event_type_changes_the_hash() -> None:
    data = valid_data("bank.debited")
    without_reason = {
        name: value for name, value in data.items() if name not in {"reason", "kind", "takes_back"}
    }
    assert hash_of("bank.credited", without_reason) != hash_of("bank.debited", data)
    assert hash_of_raw("order.paid", {}) != hash_of_raw("bank.credited", {})


@given(st.dictionaries(st.text(), st.integers() | st.text() | st.none(), max_size=4))
def test_hash_of_invalid_data_ignores_field_order(data: dict[str, Any]) -> None:
    turned = dict(reversed(data.items()))
    assert hash_of_raw("order.paid", data) == hash_of_raw("order.paid", turned)
    assume(data)
    assert hash_of_raw("order.paid", data) != hash_of_raw("order.paid", json.dumps(data))
