"""The contract as JSON Schema: one document per event type, generated from the validating models.

Rules that a schema cannot express are in `RULES_IN_WORDS` and appear in its `description`.
"""

from typing import Any, Final

from pydantic import BaseModel

from schemas.descriptions import DescribedSchema
from schemas.envelope import JSON_MEDIA_TYPE_PATTERN, OUR_SOURCE
from schemas.fields import EXTERNAL_ID_PATTERN, INSTANT_SCHEMA, OWNER_ID_PATTERN
from schemas.inbound import INBOUND
from schemas.outgoing import OUTGOING
from schemas.questions import MAX_STATEMENT_DAYS
from schemas.seller_destination_removed import SealedDestinationRemoval
from schemas.seller_enrolled import SealedEnrolment
from schemas.seller_passkey_set import SealedPasskey
from schemas.seller_password_changed import SealedPasswordChange
from schemas.seller_schedules import SealedSchedule
from schemas.seller_verification_changed import SealedVerification
from schemas.withdrawal_requested import SealedWithdrawal

JsonSchema = dict[str, Any]

DIALECT: Final = "https://json-schema.org/draft/2020-12/schema"

# What is inside `sealed`, by the type of the event that carries it.
SEALED: Final[dict[str, type[BaseModel]]] = {
    "seller.enrolled": SealedEnrolment,
    "seller.password_changed": SealedPasswordChange,
    "seller.destination_removed": SealedDestinationRemoval,
    "seller.verification_changed": SealedVerification,
    "seller.schedule_set": SealedSchedule,
    "seller.passkey_set": SealedPasskey,
    "withdrawal.requested": SealedWithdrawal,
}

_ONE_LINE = "contains no control characters or line breaks"
_SEALED = "`sealed` decrypts with Holdfast's key; fields that appear both inside and outside it are equal."
_SIGNED = "If the seller has a passkey, `passkey_signature` is its signature of `sealed`."
_AFRESH = "With the first password or a reset, no signature is needed, and `sealed` may have `new_passkey`."
_PAGED = "To request the next page, send the same fields with the reply's `next` as `cursor`."
RULES_IN_WORDS: Final[dict[str, tuple[str, ...]]] = {
    "order.paid": (
        "The amounts of `splits` add up to `amount`; each `seller_id` appears once.",
        "A split's `fee` does not exceed its `amount`.",
        "`bank_reference` is unique among the shop's orders.",
        "`provider` and `provider_reference` are given together; the reference is unique for the provider.",
    ),
    "bank.credited": (
        "If `bank_reference` names no order, `other_references` fund the only one that they name.",
    ),
    "bank.debited": (f"`reason` {_ONE_LINE}.",),
    "bank.statement_closed": (),
    "provider.settled": (
        "Each part of a settlement repeats all fields but `lines`.",
        "`gross` is below 0 for a refund or chargeback, and above 0 for a payment or chargeback reversal.",
    ),
    "seller.enrolled": (_SEALED, _SIGNED, _AFRESH),
    "seller.password_changed": (_SEALED, _SIGNED, _AFRESH),
    "seller.destination_removed": (_SEALED, _SIGNED),
    "seller.passkey_set": (_SEALED, _SIGNED, "The shop requires passkeys, or the seller has one already."),
    "seller.link_requested": (
        "The token is new and random: 32 bytes in unpadded base64url. `link_id` is the hash of that text.",
    ),
    "seller.verification_changed": (
        "`decided_at` is at most 5 minutes in the future, and earlier than `valid_until`.",
        "`sealed` is required if `status` is `verified`; otherwise it and `valid_until` are ignored.",
        _SEALED,
    ),
    "seller.schedule_set": (
        _SEALED,
        _SIGNED,
        "`day` is absent for `daily`, 1 (Monday) to 7 for `weekly`, and 1 to 31 for `monthly`.",
    ),
    "seller.schedule_cancelled": (),
    "seller.reset_requested": (
        "The seller is enrolled, and has no request that still waits for operators.",
        "A seller may send 3 in 30 days, and all of a shop's sellers 50 in a day.",
    ),
    "withdrawal.requested": (
        "`sealed` is required. Only the runs that Holdfast sends for a schedule have `schedule_id` instead.",
        _SEALED,
    ),
    "dispute.opened": (
        f"`reason` {_ONE_LINE}.",
        "Each seller in `seller_ids` appears once and belongs to the order.",
    ),
    "dispute.resolved": (
        "Each `seller_id` in `refunds` appears once.",
        "No amount exceeds what is held for that seller.",
    ),
    "refund.requested": (
        "Each `seller_id` in `refunds` appears once.",
        "No amount exceeds what is held for that seller or, after the release, what is still refundable.",
    ),
    "loss.assigned": (
        "The order is paid through a provider.",
        "Each `seller_id` in `shares` appears once, and no amount exceeds that seller's split.",
    ),
    "loss.withdrawn": ("The order is paid through a provider. The assignment may still be on its way.",),
    "notice.reported": (
        "The `outcome` of a refund is `refunded` or `failed`, and that of an inquiry `open` or `ended`.",
        "The `outcome` of a dispute is `open`, `ended`, `lost` or `won`.",
        "`provider` is one of the shop's, and `occurred_at` is at most 5 minutes in the future.",
        "Each `seller_id` in `shares` appears once.",
    ),
    "order.delivered": ("Each seller in `seller_ids` appears once and belongs to the order.",),
    "order.postponed": (
        "Each seller in `seller_ids` appears once and belongs to the order.",
        "The order's period starts at delivery, and `deliver_by` is within the shop's `--postpone-days`.",
    ),
    "order.cancelled": (
        "The order has no credit, or only reversed ones, and none of its holds is released.",
    ),
    "credit.requested": (
        "The seller is enrolled or has had an order.",
        "The day's credits stay within the shop's limit.",
        "The payable platform balance covers what exceeds the seller's debt.",
    ),
    "balance.requested": ("`as_of` is not in the future.", _PAGED),
    "statement.requested": (
        f"`to` is later than `from`, by {MAX_STATEMENT_DAYS} days at most.",
        _PAGED,
    ),
    "order.status_requested": (),
    "withdrawal.status_requested": (),
    "events.requested": (_PAGED,),
}
_OF_EVERY_INBOUND: Final = (
    "No JSON object has duplicate keys. The event is at most 64 KiB.",
    "Integers are written without a fraction or exponent. A `currency` must have a minor unit.",
    "It is signed: see the headers `webhook-id` (equal to `id`), `webhook-timestamp`, `webhook-signature`.",
)
_OF_EVERY_SEALED: Final = (
    "`shop_id` and `event_id` are those of the event that carries it.",
    "Password length is counted in Unicode code points after NFC.",
    "An IBAN has valid check digits; a `holder_name` " + _ONE_LINE + ".",
)
_ATTRIBUTES: Final = {
    "specversion": "The version of CloudEvents.",
    "id": "The event's id. A repeat has the same, so deduplicate by it.",
    "source": "The sender: a shop, a bank or Holdfast.",
    "type": "The event's type, which determines the fields of `data`.",
    "time": "When the sender made the event. It does not order events.",
    "datacontenttype": "The media type of `data`.",
    "traceparent": "W3C Trace Context; optional.",
    "data": "The fields of this type of event.",
}


def describe_attributes(attributes: dict[str, JsonSchema]) -> dict[str, JsonSchema]:
    """Add its description to each of these CloudEvents attributes, unless it has one."""
    return {name: {"description": _ATTRIBUTES[name], **schema} for name, schema in attributes.items()}


def event_schema(type_: str) -> JsonSchema:
    """
    Return the schema of a whole event, envelope and data; it refers to nothing outside itself.

    Raises:
        KeyError: no such type.
    """
    inbound = type_ in INBOUND
    data, definitions = data_schema(type_)
    media_type = (
        {"type": "string", "pattern": JSON_MEDIA_TYPE_PATTERN} if inbound else {"const": "application/json"}
    )
    attributes: dict[str, JsonSchema] = {
        "specversion": {"const": "1.0"},
        "id": {"type": "string", "pattern": EXTERNAL_ID_PATTERN},
        "source": _source(type_),
        "type": {"const": type_},
        "time": INSTANT_SCHEMA,
        "datacontenttype": media_type,
        "traceparent": {"type": "string"},
        "data": data,
    }
    schema: JsonSchema = {
        "$schema": DIALECT,
        "$id": f"urn:holdfast:event:{type_}",
        "title": type_,
        "description": describe_event(type_),
        "type": "object",
        "properties": describe_attributes(attributes),
        "required": ["specversion", "id", "source", "type", "data"]
        + ([] if inbound else ["time", "datacontenttype"]),
        # CloudEvents 1.0, 3.1: extension attributes are allowed, under such names.
        "propertyNames": {"pattern": "^[a-z0-9]{1,64}$"},
    }
    return schema | ({"$defs": definitions} if definitions else {})


def sealed_schema(type_: str, *, refer_to: str = "#/$defs/") -> JsonSchema:
    """Return the schema of an event's sealed content.

    Raises:
        KeyError: the type has no sealed content.
    """
    body, definitions = schema_of(SEALED[type_], refuse_unknown=True, refer_to=refer_to)
    return {
        "$schema": DIALECT,
        "$id": f"urn:holdfast:sealed:{type_}",
        "title": f"{type_}, inside `sealed`",
        **body,
        "description": " ".join(_OF_EVERY_SEALED),
        **({"$defs": definitions} if definitions else {}),
    }


def data_schema(type_: str, *, refer_to: str = "#/$defs/") -> tuple[JsonSchema, dict[str, JsonSchema]]:
    """Return the schema of an event's `data`, and the definitions that it refers to under that prefix."""
    if type_ in INBOUND:
        return schema_of(INBOUND[type_], refuse_unknown=True, refer_to=refer_to)
    # Readers must ignore fields that they do not know, so the schema must not refuse them.
    return schema_of(OUTGOING[type_], refuse_unknown=False, refer_to=refer_to)


def describe_event(type_: str) -> str:
    """Describe the event and the rules that its schema cannot express."""
    model = INBOUND.get(type_) or OUTGOING[type_]
    # Only the class's own docstring: an inherited one describes the base class.
    said = " ".join((model.__dict__.get("__doc__") or "").split())
    rules = (*RULES_IN_WORDS[type_], *_OF_EVERY_INBOUND) if type_ in INBOUND else ()
    return " ".join(part for part in (said, *rules) if part)


def _source(type_: str) -> JsonSchema:
    if type_ in OUTGOING:
        return {"const": OUR_SOURCE}
    sender = "shops" if INBOUND[type_].SCOPE is not None else "banks"
    owner = OWNER_ID_PATTERN.removeprefix("^")
    return {"type": "string", "pattern": f"^/{sender}/{owner}"}


def schema_of(
    model: type[BaseModel], *, refuse_unknown: bool, refer_to: str = "#/$defs/"
) -> tuple[JsonSchema, dict[str, JsonSchema]]:
    """Return a model's schema, and the definitions that it refers to under that prefix."""
    made = model.model_json_schema(ref_template=refer_to + "{model}", schema_generator=DescribedSchema)
    definitions = {name: _plain(part, refuse_unknown) for name, part in made.pop("$defs", {}).items()}
    made.pop("description", None)
    return _plain(made, refuse_unknown), definitions


def _plain(schema: JsonSchema, refuse_unknown: bool) -> JsonSchema:  # noqa: FBT001 - one caller
    """Remove keywords that are redundant or wrong for this JSON.

    Titles repeat names. An optional field is never null. `discriminator` belongs to OpenAPI.
    """
    plain: JsonSchema = {}
    for name, value in schema.items():
        if name == "title" and isinstance(value, str):
            continue
        if name == "discriminator" or (name == "default" and value is None):
            continue
        if name == "additionalProperties" and not refuse_unknown:
            continue
        if name == "properties":
            plain[name] = {field: _plain(part, refuse_unknown) for field, part in value.items()}
        elif isinstance(value, dict):
            plain[name] = _plain(value, refuse_unknown)
        elif isinstance(value, list):
            plain[name] = [_plain(part, refuse_unknown) if isinstance(part, dict) else part for part in value]
        else:
            plain[name] = value
    given = [part for part in plain.get("anyOf", ()) if part != {"type": "null"}]
    if len(given) == 1:
        del plain["anyOf"]
        return {**given[0], **plain}
    return plain
