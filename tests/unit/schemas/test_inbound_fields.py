"""Every field of every inbound event against wrong, missing, extra, boundary and hostile values."""

from collections.abc import Iterator
from typing import Any, get_args

import pytest
from pydantic import BaseModel

from schemas.bank_line import BankLine
from schemas.event_data import EventData
from schemas.inbound import INBOUND, InvalidData, hash_of_raw
from schemas.questions import Question
from tests.unit.schemas.field_kinds import MAX, TABLE
from tests.unit.schemas.schema_examples import VALID_DATA, parse_and_validate, valid_data, with_value

OPTIONAL = {
    ("order.paid", "protection_days"),
    ("dispute.opened", "seller_ids"),
    ("order.delivered", "seller_ids"),
    ("order.postponed", "seller_ids"),
    ("notice.reported", "shares"),
    ("seller.verification_changed", "valid_until"),
    ("seller.link_requested", "locale"),
    ("bank.statement_closed", "sequence"),
    ("provider.settled", "lines.0.reference"),
    *(("balance.requested", field) for field in ("seller_id", "currency", "as_of", "cursor")),
    *(("statement.requested", field) for field in ("currency", "cursor")),
    *(("events.requested", field) for field in ("until", "types", "cursor")),
} | {
    (type_, field)
    for type_ in ("bank.credited", "bank.debited")
    for field in BankLine.NO_CONTENT.intersection(TABLE[type_])
}
# Optional only together; the example of `order.paid` has neither.
CARD = {"provider": "acme-stripe", "provider_reference": "pi_1"}
NOT_IN_EXAMPLES = {
    *(("order.paid", field) for field in ("splits.0.fee", *CARD)),
    *((type_, "refunds.0.fee") for type_ in ("refund.requested", "dispute.resolved")),
    ("dispute.resolved", "new_period"),
    ("withdrawal.requested", "schedule_id"),
    ("bank.credited", "other_references"),
    *((type_, "passkey_signature") for type_ in TABLE if "passkey_signature" in TABLE[type_]),
}
FIELDS = [(type_, path) for type_, rows in TABLE.items() for path in rows]


def _with_fitting_sum(type_: str, path: str, data: dict[str, Any]) -> dict[str, Any]:
    """Keep the dependent fields consistent, such as an order's splits, so that only one field is tested."""
    if type_ == "order.paid" and path == "amount":
        return data | {"splits": [{"seller_id": "s-1", "amount": data["amount"]}]}
    if type_ == "order.paid" and path.startswith("splits"):
        splits = data["splits"][:1] if path == "splits.0.amount" else data["splits"]
        return data | {"splits": splits, "amount": sum(split["amount"] for split in splits)}
    if type_ == "order.paid" and path in CARD:
        return CARD | data
    if (type_, path) == ("withdrawal.requested", "schedule_id"):
        return {name: value for name, value in data.items() if name != "sealed"}
    if path in {"lines.0.gross", "lines.0.fee", "lines.0.net"}:
        minor = data["lines"][0][path.removeprefix("lines.0.")]
        fee = {"gross": 0, "fee": minor, "net": -minor}
        amounts = fee if path == "lines.0.fee" else {"gross": minor, "fee": 0, "net": minor}
        return data | {"lines": [data["lines"][0] | amounts]}
    return data


def _paths_of(model: type[BaseModel], prefix: str = "") -> Iterator[str]:
    for attribute, field in model.model_fields.items():
        name = field.alias or attribute
        yield prefix + name
        for part in _models_within(field.annotation):
            yield from _paths_of(part, f"{prefix}{name}.0.")


def _models_within(annotation: Any) -> Iterator[type[BaseModel]]:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
    for argument in get_args(annotation):
        yield from _models_within(argument)


def test_table_of_test_values_covers_every_field_of_every_inbound_event() -> None:
    assert {type_: set(rows) for type_, rows in TABLE.items()} == {
        type_: set(_paths_of(model)) for type_, model in INBOUND.items()
    }


@pytest.mark.parametrize("type_", INBOUND)
def test_the_example_of_each_type_is_valid(type_: str) -> None:
    assert isinstance(parse_and_validate(type_, valid_data(type_)), INBOUND[type_])


@pytest.mark.parametrize(("type_", "path"), FIELDS)
def test_a_value_at_or_inside_its_bounds_is_accepted(type_: str, path: str) -> None:
    for value in TABLE[type_][path].accepted:
        data = _with_fitting_sum(type_, path, with_value(valid_data(type_), path, value))
        checked = parse_and_validate(type_, data)
        assert isinstance(checked, EventData), (value, checked)
        assert len(checked.content_hash()) == 32


@pytest.mark.parametrize(("type_", "path"), FIELDS)
def test_invalid_value_is_refused_and_its_field_is_named(type_: str, path: str) -> None:
    for value in TABLE[type_][path].refused:
        data = with_value(valid_data(type_), path, value)
        checked = parse_and_validate(type_, data)
        assert isinstance(checked, InvalidData), value
        assert checked.detail.startswith(path), value
        assert checked.detail.isprintable(), value
        assert len(checked.detail) <= 300, value
        assert len(hash_of_raw(type_, data)) == 32, value


@pytest.mark.parametrize("type_", ["refund.requested", "dispute.resolved"])
def test_a_refunds_fee_is_at_most_its_amount(type_):
    data = {"dispute_id": "d-1"} if type_ == "dispute.resolved" else {"refund_id": "r-1", "order_id": "o-1"}
    part = {"seller_id": "s-1", "amount": 800}
    assert parse_and_validate(type_, data | {"refunds": [part | {"fee": 800}]}).refunds[0].fee == 800
    checked = parse_and_validate(type_, data | {"refunds": [part | {"fee": 801}]})
    assert checked.detail == "refunds.0: fee: it exceeds the refunded amount"


def test_a_splits_fee_is_optional_and_at_most_its_amount():
    data = valid_data("order.paid")
    assert parse_and_validate("order.paid", data).splits[0].fee is None
    checked = parse_and_validate("order.paid", with_value(data, "splits.0.fee", 7_001))
    assert checked.detail == "splits.0: fee: it exceeds the split's amount"


@pytest.mark.parametrize(
    ("type_", "changes", "detail"),
    [
        ("seller.schedule_set", {"interval": "daily"}, "day: leave it out of a daily schedule"),
        ("seller.schedule_set", {"interval": "weekly", "day": 8}, "day: Input should be from 1 (Monday)"),
        ("withdrawal.requested", {"schedule_id": "sch-1"}, "schedule_id: give either this or sealed"),
        (
            "withdrawal.requested",
            {"withdrawal_id": "schedule-20270104-" + "a" * 32},
            "withdrawal_id: this form",
        ),
    ],
)
def test_inconsistent_payout_schedule_fields_are_refused_with_an_explanation(type_, changes, detail):
    assert parse_and_validate(type_, valid_data(type_) | changes).detail.startswith(detail)


@pytest.mark.parametrize("name", CARD)
def test_order_with_only_one_of_provider_and_provider_reference_is_refused(name):
    checked = parse_and_validate("order.paid", valid_data("order.paid") | {name: CARD[name]})
    assert checked.detail == "provider, provider_reference: give both or neither"


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        ({"net": 99}, "gross less fee"),
        ({"kind": "refund"}, "negative"),
        ({"kind": "payment", "gross": 0, "net": -2}, "positive"),
    ],
)
def test_settlement_report_entry_with_inconsistent_amounts_is_refused(changes, cause):
    data = valid_data("provider.settled")
    assert (
        cause in parse_and_validate("provider.settled", data | {"lines": [data["lines"][0] | changes]}).detail
    )


@pytest.mark.parametrize(
    ("type_", "path"),
    [field for field in FIELDS if field not in NOT_IN_EXAMPLES],
)
def test_missing_required_field_is_refused_and_named(type_: str, path: str) -> None:
    data = valid_data(type_)
    *parents, last = [int(part) if part.isdigit() else part for part in path.split(".")]
    target: Any = data
    for part in parents:
        target = target[part]
    del target[last]
    checked = parse_and_validate(type_, data)
    if (type_, path) in OPTIONAL:
        assert isinstance(checked, EventData)
        assert getattr(checked.lines[0] if parents else checked, last) is None
    else:
        assert isinstance(checked, InvalidData)
        assert checked.detail == f"{path}: Field required"


@pytest.mark.parametrize(
    ("start", "end", "detail"),
    [
        ("2026-11-01T00:00:00Z", "2026-11-01T00:00:00Z", "to: must be later than from"),
        ("2026-11-01T00:00:00Z", "2027-12-06T00:00:00.000001Z", "to: at most 400 days after from"),
    ],
)
def test_empty_or_overlong_statement_period_is_refused(start: str, end: str, detail: str) -> None:
    checked = parse_and_validate(
        "statement.requested", valid_data("statement.requested") | {"from": start, "to": end}
    )
    assert isinstance(checked, InvalidData)
    assert checked.detail == detail


@pytest.mark.parametrize("name", ["note", "Amount", "amount ", "", "__class__", "model_config", "TYPE"])
@pytest.mark.parametrize("type_", INBOUND)
def test_an_extra_field_is_refused(type_: str, name: str) -> None:
    checked = parse_and_validate(type_, valid_data(type_) | {name: 1})
    assert isinstance(checked, InvalidData)
    assert "Extra inputs are not permitted" in checked.detail


@pytest.mark.parametrize(
    ("type_", "field"),
    [("order.paid", "splits"), ("dispute.resolved", "refunds"), ("refund.requested", "refunds")],
)
def test_extra_field_in_a_split_or_refund_is_refused(type_: str, field: str) -> None:
    checked = parse_and_validate(type_, with_value(valid_data(type_), f"{field}.0.note", "x"))
    assert isinstance(checked, InvalidData)
    assert checked.detail.startswith(f"{field}.0.note: ")


@pytest.mark.parametrize("name", ["x\nforged line", "\x1b[31m", "\ud800", "k" * 50_000, "\u202e", "ключ"])
def test_extra_field_name_cannot_forge_or_flood_the_error_detail(name: str) -> None:
    checked = parse_and_validate("order.paid", valid_data("order.paid") | {name: 1})
    assert isinstance(checked, InvalidData)
    assert checked.detail.isascii()
    assert checked.detail.isprintable()
    assert len(checked.detail) <= 300
    assert checked.subject_id == "o-1"


@pytest.mark.parametrize("type_", INBOUND)
@pytest.mark.parametrize("data", [None, [], [1], "x", "", 7, 1.5, True], ids=repr)
def test_non_object_data_is_refused_without_a_subject_id(type_: str, data: object) -> None:
    checked = parse_and_validate(type_, data)
    assert isinstance(checked, InvalidData)
    assert checked.subject_id is None


@pytest.mark.parametrize("amounts", [[1, 1], [6_999, 5_000], [7_001, 5_000], [MAX, MAX], [12_000, 1]])
def test_splits_that_do_not_add_up_are_refused(amounts: list[int]) -> None:
    splits = [{"seller_id": f"s-{number}", "amount": amount} for number, amount in enumerate(amounts)]
    checked = parse_and_validate("order.paid", valid_data("order.paid") | {"splits": splits})
    assert isinstance(checked, InvalidData)
    assert checked.detail.startswith("splits: they add up to")


def test_duplicate_seller_is_refused_even_when_the_sum_is_right() -> None:
    splits = [{"seller_id": "s-1", "amount": 6_000}] * 2
    checked = parse_and_validate("order.paid", valid_data("order.paid") | {"splits": splits})
    assert isinstance(checked, InvalidData)
    assert checked.detail == "splits: each seller may appear only once"


@pytest.mark.parametrize("type_", INBOUND)
def test_subject_id_is_extracted_from_otherwise_invalid_data(type_: str) -> None:
    model = INBOUND[type_]
    checked = parse_and_validate(type_, {model.SUBJECT: "id-7", "junk": {"deep": [1]}})
    assert isinstance(checked, InvalidData)
    assert checked.subject_id == "id-7"


@pytest.mark.parametrize(
    "subject", [None, 7, True, [], {}, "", "x" * 65, "a\nb", "\ud800", "ü", "x\n"], ids=repr
)
def test_malformed_subject_id_is_not_echoed(subject: object) -> None:
    checked = parse_and_validate("order.paid", valid_data("order.paid") | {"order_id": subject})
    assert isinstance(checked, InvalidData)
    assert checked.subject_id is None


@pytest.mark.parametrize("type_", [type_ for type_ in INBOUND if "sealed" in VALID_DATA[type_]])
def test_invalid_sealed_value_is_never_echoed(type_: str) -> None:
    """A platform that forgets to seal sends the password in clear; it must not come back in a reply."""
    for value in ("hunter2 hunter2", ["hunter2"], {"password": "hunter2"}, "hunter2" * 4_000):
        checked = parse_and_validate(type_, valid_data(type_) | {"sealed": value})
        assert isinstance(checked, InvalidData)
        assert "hunter2" not in checked.detail
        assert "hunter2" not in repr(checked)


@pytest.mark.parametrize("type_", INBOUND)
def test_validated_data_cannot_be_changed(type_: str) -> None:
    checked = parse_and_validate(type_, valid_data(type_))
    name = next(iter(type(checked).model_fields))
    with pytest.raises(ValueError, match="frozen"):
        setattr(checked, name, "other")


def test_every_event_type_declares_its_scope_and_rejection_type() -> None:
    banks = {type_ for type_, model in INBOUND.items() if model.SCOPE is None}
    assert banks == {"bank.credited", "bank.debited", "bank.statement_closed", "provider.settled"}
    for type_, model in INBOUND.items():
        if issubclass(model, Question):
            assert (model.SUBJECT, model.REJECTED) == ("request_id", "question.rejected")
            continue
        scope = dict.fromkeys(("order", "dispute", "refund", "loss", "notice", "credit"), "orders").get(
            type_.split(".")[0], "sellers"
        )
        scope = "compliance" if type_ == "seller.verification_changed" else scope
        assert (None if type_ in banks else scope) == model.SCOPE
        refused = {
            "order.delivered": "delivery",
            "order.postponed": "postponement",
            "order.cancelled": "cancellation",
        }.get(type_, type_.split(".")[0])
        assert (None if type_ in banks else f"{refused}.rejected") == model.REJECTED
        assert model.SUBJECT in model.model_fields
