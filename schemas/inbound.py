"""
The inbound event types, and the validation of an envelope's `data` against the model of its type.

A type is declared by its model (see `schemas.handling`) and listed in `INBOUND`.
"""

import hashlib
import json
import re
from dataclasses import dataclass, field
from typing import Any

from pydantic import ValidationError

from schemas.bank_credited import BankCredited
from schemas.bank_debited import BankDebited
from schemas.bank_statement_closed import BankStatementClosed
from schemas.credit_requested import CreditRequested
from schemas.disputes import DisputeOpened, DisputeResolved, RefundRequested
from schemas.envelope import MAX_EVENT_BYTES, AmbiguousData, OversizedData
from schemas.event_data import EventData
from schemas.fields import EXTERNAL_ID_PATTERN
from schemas.handling import Asset
from schemas.losses import LossAssigned, LossWithdrawn
from schemas.notices import NoticeReported
from schemas.order_paid import OrderPaid
from schemas.order_updates import OrderCancelled, OrderDelivered, OrderPostponed
from schemas.provider_settled import ProviderSettled
from schemas.questions import (
    BalanceRequested,
    EventsRequested,
    OrderStatusRequested,
    StatementRequested,
    WithdrawalStatusRequested,
)
from schemas.seller_destination_removed import SellerDestinationRemoved
from schemas.seller_enrolled import SellerEnrolled
from schemas.seller_link_requested import SellerLinkRequested
from schemas.seller_passkey_set import SellerPasskeySet
from schemas.seller_password_changed import SellerPasswordChanged
from schemas.seller_reset_requested import SellerResetRequested
from schemas.seller_schedules import SellerScheduleCancelled, SellerScheduleSet
from schemas.seller_verification_changed import SellerVerificationChanged
from schemas.withdrawal_requested import WithdrawalRequested


def by_type(*models: type[EventData]) -> dict[str, type[EventData]]:
    """
    Return models by their event type.

    Raises:
        TypeError: a model's declaration is incomplete. It may not inherit its type or its handling.
    """
    for model in models:
        missing = [name for name in ("SCOPE", "SUBJECT", "REJECTED") if not hasattr(model, name)]
        missing += [name for name in ("TYPE", "HANDLING") if name not in vars(model)]
        if missing:
            raise TypeError(f"{model.__name__} does not declare {', '.join(missing)}")
    return {model.TYPE: model for model in models}


INBOUND = by_type(
    OrderPaid,
    BankCredited,
    BankDebited,
    BankStatementClosed,
    ProviderSettled,
    SellerEnrolled,
    SellerPasswordChanged,
    SellerDestinationRemoved,
    SellerLinkRequested,
    SellerVerificationChanged,
    SellerScheduleSet,
    SellerScheduleCancelled,
    SellerResetRequested,
    SellerPasskeySet,
    WithdrawalRequested,
    DisputeOpened,
    DisputeResolved,
    RefundRequested,
    OrderDelivered,
    OrderPostponed,
    OrderCancelled,
    LossAssigned,
    LossWithdrawn,
    NoticeReported,
    CreditRequested,
    BalanceRequested,
    StatementRequested,
    OrderStatusRequested,
    WithdrawalStatusRequested,
    EventsRequested,
)

_EXTERNAL_ID = re.compile(EXTERNAL_ID_PATTERN.removesuffix("$") + r"\Z")
_MAX_DETAIL = 300
_MAX_INVALID_FIELDS = 100
# A rule between fields names them at the start of its message.
_NAMED_FIELD = re.compile(r"([a-z_]+)(?:, [a-z_]+)*: (.*)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class InvalidField:
    """`field` is a path such as `splits.0.amount`, or empty for the data as a whole."""

    field: str
    detail: str


@dataclass(frozen=True, slots=True)
class InvalidData:
    """`data` that violates its type's schema.

    `detail` names the field and the reason and never repeats the value. `subject_id` is the id for the reply,
    or None if it cannot be read. `fields` lists every invalid field.
    """

    detail: str
    subject_id: str | None
    fields: tuple[InvalidField, ...] = field(default=(), compare=False)


def types_in(*queues: str) -> tuple[str, ...]:
    """Return the event types that these queues receive."""
    return tuple(type_ for type_, model in INBOUND.items() if model.HANDLING.queue in queues)


def queues_that_reduce(*assets: Asset) -> tuple[str, ...]:
    """Return the queues of the event types that can reduce any of these assets."""
    declared = [model.HANDLING for model in INBOUND.values()]
    return tuple(
        sorted({handling.queue for handling in declared if not set(assets).isdisjoint(handling.reduces)})
    )


def validate_data(type_: str, data: object) -> EventData | InvalidData:
    """Validate an event's `data` against its type's schema.

    Raises:
        KeyError: unknown type; check `INBOUND` first.
    """
    model = INBOUND[type_]
    if isinstance(data, AmbiguousData):
        keys = tuple(sorted(data.repeated))
        subject = None if model.SUBJECT in data.repeated else _subject(model, data)
        message = "Duplicate key in an object"
        fields = tuple(InvalidField(_path((key,)), message) for key in keys[:_MAX_INVALID_FIELDS])
        return InvalidData(_detail(keys[:1], message), subject, fields)
    if isinstance(data, OversizedData):
        detail = f"the event has {data.event_bytes} bytes, at most {MAX_EVENT_BYTES}"
        return InvalidData(detail, _subject(model, data))
    try:
        return model.model_validate(data)
    except ValidationError as error:
        return InvalidData(describe_invalid(error), _subject(model, data), list_invalid(error))
    except RecursionError:
        return InvalidData("data: nested too deeply", _subject(model, data))


def describe_invalid(error: ValidationError) -> str:
    """Name the first invalid field and the reason, without its value."""
    first = error.errors(include_input=False, include_url=False, include_context=False)[0]
    return _detail(first["loc"], first["msg"])


def list_invalid(error: ValidationError) -> tuple[InvalidField, ...]:
    """Name the invalid fields and the reasons, without their values."""
    errors = error.errors(include_input=False, include_url=False, include_context=False)[:_MAX_INVALID_FIELDS]
    parents = {violation["loc"][:depth] for violation in errors for depth in range(len(violation["loc"]))}
    fields = []
    for violation in errors:
        location = violation["loc"]
        message = violation["msg"]
        # Pydantic counts only an array's valid items.
        if violation["type"] == "too_short" and location in parents:
            continue
        if rule_match := _NAMED_FIELD.fullmatch(message):
            location = (*location, rule_match[1])
            message = rule_match[2]
        fields.append(InvalidField(_path(location), message[:_MAX_DETAIL]))
    return tuple(fields)


def hash_of_raw(type_: str, data: object) -> bytes:
    """Hash data that failed validation, so that a duplicate can be recognized."""
    canonical = json.dumps(data, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(f"raw:{type_}\n{canonical}".encode()).digest()


def _path(location: tuple[int | str, ...]) -> str:
    # An unknown field's name is untrusted text: show it as printable ASCII only.
    path = ".".join(str(part) for part in location)
    safe = path.encode("ascii", "backslashreplace").decode()
    return "".join(character if character.isprintable() else "?" for character in safe)[:128]


def _detail(location: tuple[int | str, ...], message: str) -> str:
    path = _path(location)
    text = f"{path}: {message}" if path else message
    return text[:_MAX_DETAIL]


def _subject(model: type[EventData], data: Any) -> str | None:  # noqa: ANN401 - any JSON value
    value = data.get(model.SUBJECT) if isinstance(data, dict) else None
    return value if isinstance(value, str) and _EXTERNAL_ID.match(value) else None
