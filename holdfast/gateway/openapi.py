"""The API as an OpenAPI 3.1 document, generated from the same models as the AsyncAPI document."""

import re
from collections.abc import Iterable
from importlib.metadata import version
from typing import Any, Final

from holdfast.gateway import buyer_links
from holdfast.gateway.access import SIGNATURE_SECONDS
from holdfast.gateway.feed import FeedQuery
from holdfast.gateway.lenient import MAX_REASON_LENGTH, NO_REASON
from holdfast.gateway.problems import PROBLEM_TYPE
from holdfast.gateway.reads import READS, ReadRoute
from holdfast.gateway.resources import OrderDetails, Resource
from holdfast.gateway.routes import (
    APPLIED_HEADER,
    BUYER_LINK_PATH,
    EVENTS_PATH,
    IDEMPOTENCY_HEADER,
    IDEMPOTENCY_KEY_PATTERN,
    JSON_TYPE,
    KEYS_PATH,
    LINKS_PATH,
    OPENAPI_PATH,
    POSTED,
    PREFER_HEADER,
    QUERIED,
    REPLAYED_HEADER,
    RESPOND_ASYNC,
)
from schemas.answers import ANSWERS, OrderStatusReported
from schemas.disputes import DisputeOpened
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    ID_HEADER,
    MAX_BATCH_EVENTS,
    SIGNATURE_HEADER,
    SINGLE_CONTENT_TYPE,
    TIMESTAMP_HEADER,
)
from schemas.event_data import EventData
from schemas.examples import EXAMPLES, example_event
from schemas.fields import INSTANT_SCHEMA
from schemas.json_schemas import (
    RULES_IN_WORDS,
    SEALED,
    JsonSchema,
    data_schema,
    describe_attributes,
    describe_event,
    event_schema,
    schema_of,
    sealed_schema,
)
from schemas.order_paid import OrderPaid
from schemas.order_updates import OrderDelivered
from schemas.outgoing import OUTGOING
from schemas.reasons import Reason
from schemas.seller_link_requested import SellerLinkRequested
from schemas.seller_verification_changed import SellerVerificationChanged
from schemas.withdrawal_requested import WithdrawalRequested
from workers.webhooks.decisions import TEST_EVENT

_SCHEMAS: Final = "#/components/schemas/"
_SENT: Final = [model.TYPE for model in POSTED.values()]
_DESCRIPTION: Final = f"""\
Holdfast holds buyers' money for a protection period and then lets sellers withdraw it.

Send your API key as `Authorization: Bearer hf_<shop>_<seed>`. Amounts are integers in minor units.

Give each POST its own `{IDEMPOTENCY_HEADER}`. After 202, 429, a status from 500 on or a lost connection, send
the same request again: it takes effect once, and returns the first answer.

Later changes, such as `hold.released`, arrive as webhooks or through `GET {EVENTS_PATH}`, at least once and
in no guaranteed order. Deduplicate them by `id`, and ignore unknown fields and types.
"""
_SEALING: Final = (
    '`sealed` is a compact JWE (`ECDH-ES`, `A256GCM`, with `kid`) to the first key with `"use": "enc"` in'
    f" `GET {KEYS_PATH}`. Its plaintext has the schema `{{}}`, whose `event_id` is the"
    f" `{IDEMPOTENCY_HEADER}`, or its SHA-256 in hexadecimal if it has more than 64 characters."
)
# By status: the name of the response, and its meaning.
_PROBLEMS: Final = {
    "400": ("Invalid", "The request is invalid, and `errors` lists the fields. Nothing was published."),
    "401": (
        "Unauthorized",
        "The key or signature is missing, unknown, expired or revoked, or the signer's clock is wrong.",
    ),
    "403": ("Forbidden", "The key lacks the scope."),
    "413": ("TooLarge", "An event has more than 64 KiB, or a batch more than 1 MiB or 256 events."),
    "415": ("WrongMediaType", "The body has another `Content-Type`."),
    "422": ("Rejected", "Holdfast rejected the request with `reason`; `event` is the rejection."),
    "429": ("TooMany", "The shop's rate limit is exceeded. Nothing was published."),
    "503": ("Unavailable", "The broker or the database is unavailable. Send the same request again."),
}
_OF_READS: Final = ("400", "401", "403", "429", "503")
_RETRY_AFTER: Final = {"Retry-After": {"description": "Seconds to wait.", "schema": {"type": "integer"}}}
_REPLAYED: Final = {
    REPLAYED_HEADER: {
        "description": "Present if this is the stored answer to an earlier request.",
        "schema": {"type": "string", "enum": ["true"]},
    }
}
_HEADERS_OF: Final = {"422": _REPLAYED, "429": _RETRY_AFTER, "503": _RETRY_AFTER}
_TEXT: Final = {"type": "string"}
_APPLIED: Final = {
    APPLIED_HEADER: {
        "description": f"Present if the request has `{PREFER_HEADER}: {RESPOND_ASYNC}`.",
        "schema": {"type": "string", "enum": [RESPOND_ASYNC]},
    }
}


def openapi_document() -> dict[str, Any]:
    paths = {path: {"post": _posted(model)} for path, model in POSTED.items()}
    paths |= {path: {"get": _queried(path, model)} for path, model in QUERIED.items()}
    paths |= {path: {"get": _read(path, route)} for path, route in READS.items()}
    paths[EVENTS_PATH] = {"get": _feed(), "post": _signed()}
    paths[LINKS_PATH] = {"post": _link()}
    paths[BUYER_LINK_PATH] = {"get": _buyer_link()}
    paths[KEYS_PATH] = {"get": _public("get_keys", "Holdfast's public keys, as a JWK Set", _ref("KeySet"))}
    paths[OPENAPI_PATH] = {"get": _public("get_openapi", "This document", {"type": "object"})}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Holdfast", "version": version("holdfast"), "description": _DESCRIPTION},
        "servers": [{"url": "/"}],
        "security": [{"apiKey": []}],
        "paths": paths,
        "webhooks": {type_: {"post": _event_webhook(type_)} for type_ in OUTGOING}
        | {TEST_EVENT: {"post": _webhook(TEST_EVENT, "Sent once by `holdfast shop webhook test`.", None)}},
        "components": {
            "securitySchemes": {
                "apiKey": {"type": "http", "scheme": "bearer", "bearerFormat": "hf_<shop>_<seed>"}
            },
            "responses": {name: _problem(status, text) for status, (name, text) in _PROBLEMS.items()},
            "schemas": _event_schemas() | _read_schemas() | _other_schemas() | _problem_schemas(),
        },
    }


def _name(type_: str) -> str:
    """Return a name that generators can give a class: `OrderPaid` for `order.paid`."""
    return "".join(word.capitalize() for word in re.split(r"[._]", type_))


def _ref(name: str) -> JsonSchema:
    return {"$ref": _SCHEMAS + name}


def _text(description: str) -> JsonSchema:
    return _TEXT | {"description": description}


def _array(name: str, description: str) -> JsonSchema:
    return {"type": "array", "items": _ref(name), "description": description}


def _one_of(types: Iterable[str]) -> JsonSchema:
    events = [_ref(f"{_name(type_)}Event") for type_ in types]
    return events[0] if len(events) == 1 else {"oneOf": events}


def _union(types: Iterable[str]) -> JsonSchema:
    """Return a union of events that generators can narrow by `type`."""
    mapping = {type_: f"{_SCHEMAS}{_name(type_)}Event" for type_ in types}
    return _one_of(mapping) | {"discriminator": {"propertyName": "type", "mapping": mapping}}


def _content(media_type: str, schema: JsonSchema, example: object = None) -> JsonSchema:
    return {"content": {media_type: {"schema": schema} | ({} if example is None else {"example": example})}}


def _header(name: str, description: str, pattern: str, example: str) -> JsonSchema:
    schema = {"type": "string", "pattern": pattern}
    return {
        "name": name,
        "in": "header",
        "required": True,
        "description": description,
        "schema": schema,
        "example": example,
    }


def _problems(statuses: Iterable[str]) -> JsonSchema:
    return {status: {"$ref": f"#/components/responses/{_PROBLEMS[status][0]}"} for status in sorted(statuses)}


def _problem(status: str, description: str) -> JsonSchema:
    headers = {"headers": _HEADERS_OF[status]} if status in _HEADERS_OF else {}
    return {"description": description, **headers, **_content(PROBLEM_TYPE, _ref("Problem"))}


def _responses_to_a_post(description: str, schema: JsonSchema, example: object) -> JsonSchema:
    return {
        "200": {"description": description, "headers": _REPLAYED, **_content(JSON_TYPE, schema, example)},
        "202": {
            # `Prefer` is no parameter: some generated clients fail on an optional header that is not given.
            "description": (
                "The event is stored but not answered yet. Send the same request again. With the header"
                f" `{PREFER_HEADER}: {RESPOND_ASYNC}`, this is the response as soon as the broker has the"
                " event, and its answer comes with the shop's other events."
            ),
            "headers": _RETRY_AFTER | _APPLIED,
            **_content(JSON_TYPE, _ref("NotAnswered")),
        },
        **_problems(_PROBLEMS),
    }


def _describe(model: type[EventData]) -> JsonSchema:
    type_ = model.TYPE
    sealing = [_SEALING.format(f"{_name(type_)}Sealed")] if type_ in SEALED else []
    parts = [" ".join((model.__doc__ or "").split()), *RULES_IN_WORDS[type_], *sealing]
    return {"summary": type_, "description": " ".join([*parts, f"The key needs the scope {model.SCOPE}."])}


def _posted(model: type[EventData]) -> JsonSchema:
    type_ = model.TYPE
    answers = model.HANDLING.answers
    schema = _one_of(answers)
    example = example_event(answers[0])
    responses = (
        _responses_to_a_post("An answer for each hold.", {"type": "array", "items": schema}, [example])
        if model is OrderDelivered
        else _responses_to_a_post("The answer.", schema, example)
    )
    key = _header(
        IDEMPOTENCY_HEADER,
        "Unique to this request. It becomes the event's id.",
        IDEMPOTENCY_KEY_PATTERN,
        f"{type_}-1",
    )
    return {
        "operationId": type_.replace(".", "_"),
        "tags": ["requests"],
        **_describe(model),
        "parameters": [key],
        "requestBody": {"required": True, **_content(JSON_TYPE, _ref(_name(type_)), EXAMPLES[type_])},
        "responses": responses,
    }


def _link() -> JsonSchema:
    example = {name: value for name, value in EXAMPLES[SellerLinkRequested.TYPE].items() if name != "link_id"}
    link = {"url": "https://payouts.example.com/#TOKEN", "expires_at": "2026-11-23T08:30:00Z"}
    key = _header(
        IDEMPOTENCY_HEADER, "With it, a repeat gets the same link.", IDEMPOTENCY_KEY_PATTERN, "link-1"
    )
    return {
        "operationId": "create_seller_link",
        "tags": ["requests"],
        "summary": "Create a link to the seller page",
        "description": "Redirect the seller to `url` within 30 minutes. The key needs the scope sellers.",
        "parameters": [key | {"required": False}],
        "requestBody": {"required": True, **_content(JSON_TYPE, _ref("SellerLinkRequest"), example)},
        "responses": _responses_to_a_post("The link. Keep it out of logs.", _ref("SellerLink"), link),
    }


def _link_request() -> JsonSchema:
    event = data_schema(SellerLinkRequested.TYPE)[0]
    return {
        "type": "object",
        "properties": {name: field for name, field in event["properties"].items() if name != "link_id"},
        "required": [name for name in event["required"] if name != "link_id"],
        "additionalProperties": False,
    }


def _query_parameters(schema: JsonSchema, examples: dict[str, Any]) -> list[JsonSchema]:
    required = set(schema.get("required", ())) - {"request_id"}
    return [
        {
            "name": name,
            "in": "query",
            "required": name in required,
            "description": field["description"],
            "schema": field,
        }
        | ({"example": examples[name]} if name in examples else {})
        for name, field in schema["properties"].items()
    ]


def _queried(path: str, model: type[EventData]) -> JsonSchema:
    [answer] = model.HANDLING.answers
    content = _content(JSON_TYPE, _one_of([answer]), example_event(answer))
    if answer == OrderStatusReported.TYPE:
        content = _content(JSON_TYPE, _ref("OrderEvent"))
    found = {"description": "The answer.", **content}
    return {
        "operationId": f"get_{path.rpartition('/')[2]}",
        "tags": ["queries"],
        **_describe(model),
        "parameters": _query_parameters(data_schema(model.TYPE)[0], EXAMPLES[model.TYPE]),
        "responses": {"200": found, **_problems([*_OF_READS, "422"])},
    }


def _read(path: str, route: ReadRoute) -> JsonSchema:
    name = path.rpartition("/")[2]
    meaning = " ".join((route.response.__doc__ or "").split())
    found = {"description": "The answer.", **_content(JSON_TYPE, _ref(route.response.__name__))}
    examples = {"seller_id": "s-1", "order_id": "o-1"}
    return {
        "operationId": f"get_{name.replace('-', '_')}",
        "tags": ["queries"],
        "summary": meaning.partition(".")[0],
        "description": f"{meaning} The key needs the scope {' or '.join(route.scopes)}.",
        "parameters": _query_parameters(schema_of(route.query, refuse_unknown=True)[0], examples),
        "responses": {"200": found, **_problems([*_OF_READS, "422"])},
    }


def _buyer_link() -> JsonSchema:
    examples = {"order_id": "o-1", "problem_url": "https://acme.example.com/orders/o-1/help"}
    query = schema_of(buyer_links.BuyerLinkQuery, refuse_unknown=True)[0]
    found = {"description": "The link. Keep it out of logs.", **_content(JSON_TYPE, _ref("BuyerLink"))}
    return {
        "operationId": "get_buyer_link",
        "tags": ["queries"],
        "summary": "A link to the buyer's page",
        "description": f"{buyer_links.BuyerLink.__doc__} The key needs the scope {buyer_links.SCOPE}.",
        "parameters": _query_parameters(query, examples),
        "responses": {"200": found, **_problems(_OF_READS)},
    }


def _feed() -> JsonSchema:
    return {
        "operationId": "get_events",
        "tags": ["events"],
        "summary": "The shop's events",
        "description": "Once you have handled a page, store its `next` and send it as `cursor`.",
        "parameters": _query_parameters(FeedQuery.model_json_schema(), {"limit": 100}),
        "responses": {
            "200": {"description": "A page, which may be empty.", **_content(JSON_TYPE, _ref("EventPage"))},
            **_problems(_OF_READS),
        },
    }


def _signature_headers(signature: str) -> list[JsonSchema]:
    return [
        _header(ID_HEADER, "The event's id; for a batch, any unique id.", "^[ -~]+$", "e-1"),
        _header(TIMESTAMP_HEADER, "Unix seconds.", "^[0-9]+$", "1764111600"),
        _header(
            SIGNATURE_HEADER,
            f"Standard Webhooks signatures of `id.timestamp.body`, separated by spaces: {signature}.",
            "^[ -~]+$",
            signature.partition(" ")[0].strip("`"),
        ),
    ]


def _signed() -> JsonSchema:
    event = _one_of(_SENT)
    example = example_event(_SENT[0])
    batch = {"type": "array", "minItems": 1, "maxItems": MAX_BATCH_EVENTS, "items": event}
    content = _content(SINGLE_CONTENT_TYPE, event, example)["content"]
    content |= _content(BATCH_CONTENT_TYPE, batch, [example])["content"]
    return {
        "operationId": "send_signed_events",
        "tags": ["signed"],
        "summary": "Send events that the shop has signed itself",
        "description": (
            "One event, or a batch of one type, signed with a registered Ed25519 key within"
            f" {SIGNATURE_SECONDS} seconds. It needs no API key."
        ),
        "security": [],
        "parameters": _signature_headers("`v1a,<base64>` (Ed25519)"),
        "requestBody": {"required": True, "content": content},
        "responses": _responses_to_a_post(
            "For one event, the same as its own path returns. For a batch, all answers and rejections.",
            {"oneOf": [_ref("Event"), {"type": "array", "items": _ref("Event")}]},
            None,
        ),
    }


def _public(operation_id: str, summary: str, schema: JsonSchema) -> JsonSchema:
    return {
        "operationId": operation_id,
        "tags": ["reference"],
        "summary": summary,
        "security": [],
        "responses": {"200": {"description": f"{summary}.", **_content(JSON_TYPE, schema)}}
        | _problems(["503"]),
    }


def _event_webhook(type_: str) -> JsonSchema:
    only_if_asked = " Sent only for queries that were posted." if type_ in ANSWERS else ""
    return _webhook(type_, (describe_event(type_) + only_if_asked).strip() or type_, example_event(type_))


def _webhook(type_: str, description: str, example: object) -> JsonSchema:
    return {
        "operationId": f"on_{type_.replace('.', '_')}",
        "summary": type_,
        "description": description,
        "security": [],
        "parameters": _signature_headers("`v1,<base64>` (HMAC-SHA256)"),
        "requestBody": {"required": True, **_content(JSON_TYPE, _one_of([type_]), example)},
        "responses": {"2XX": {"description": "Received. After any other result the event is sent again."}},
    }


def _event_schemas() -> dict[str, JsonSchema]:
    """Return the schemas of each type's `data` (`OrderPaid`), whole event and sealed content."""
    schemas: dict[str, JsonSchema] = {}
    for type_ in (*_SENT, *OUTGOING):
        name = _name(type_)
        schemas[name], definitions = data_schema(type_, refer_to=_SCHEMAS)
        whole = _embeddable(event_schema(type_))
        whole["properties"] = whole["properties"] | describe_attributes({"data": _ref(name)})
        schemas |= {**definitions, f"{name}Event": whole}
    for type_ in SEALED:
        sealed = sealed_schema(type_, refer_to=_SCHEMAS)
        schemas |= {**sealed.get("$defs", {}), f"{_name(type_)}Sealed": _embeddable(sealed)}
    _require_sealed(schemas)
    _make_reference_optional(schemas)
    _allow_any_dispute_reason(schemas)
    order = schemas[f"{_name(OrderStatusReported.TYPE)}Event"]
    test = describe_attributes({"type": {"const": TEST_EVENT}, "data": _ref("WebhookTest")})
    details = describe_attributes({"data": _ref("Order")})
    return schemas | {
        "OrderEvent": order | {"properties": order["properties"] | details},
        "WebhookTest": _object({"shop_id": _text("The shop whose endpoint is tested.")}),
        "WebhookTestEvent": _object({name: order["properties"][name] for name in order["required"]} | test),
    }


def _require_sealed(schemas: dict[str, JsonSchema]) -> None:
    """State in the schemas' own structure, which generators read, when a request needs `sealed`."""
    # Only Holdfast sends the runs of a schedule, which have none.
    withdrawal = schemas[_name(WithdrawalRequested.TYPE)]
    del withdrawal["oneOf"], withdrawal["properties"]["schedule_id"]
    withdrawal["required"].append("sealed")
    verdict = schemas[_name(SellerVerificationChanged.TYPE)]
    others = [status for status in verdict["properties"]["status"]["enum"] if status != "verified"]
    verdict["oneOf"] = [
        _object(
            {
                "status": {"const": "verified", "description": "The seller is verified."},
                "sealed": _text("The verified name, encrypted."),
            }
        ),
        _object({"status": {"type": "string", "enum": others, "description": "The seller is not verified."}}),
    ]


def _make_reference_optional(schemas: dict[str, JsonSchema]) -> None:
    """The API derives a missing reference, except in an event that the shop has signed itself."""
    name = _name(OrderPaid.TYPE)
    schemas[name]["required"].remove("bank_reference")
    schemas[f"{name}Event"]["properties"]["data"] |= {"required": ["bank_reference"]}


def _allow_any_dispute_reason(schemas: dict[str, JsonSchema]) -> None:
    """The API repairs a reason, so a generated client must not refuse it. A self-signed one stays strict."""
    name = _name(DisputeOpened.TYPE)
    dispute = schemas[name]
    strict = {"properties": {"reason": dispute["properties"]["reason"]}, "required": ["reason"]}
    schemas[f"{name}Event"]["properties"]["data"] |= strict
    dispute["required"].remove("reason")
    dispute["properties"]["reason"] = _text(
        "The buyer's complaint. With an API key, control characters and line breaks become spaces, the first"
        f" {MAX_REASON_LENGTH} characters are kept, and an empty or missing reason becomes `{NO_REASON}`."
    )


def _read_schemas() -> dict[str, JsonSchema]:
    schemas: dict[str, JsonSchema] = {}
    models: list[type[Resource]] = [
        OrderDetails,
        buyer_links.BuyerLink,
        *(route.response for route in READS.values()),
    ]
    for model in models:
        schemas[model.__name__], definitions = schema_of(model, refuse_unknown=False, refer_to=_SCHEMAS)
        schemas |= definitions
    status = data_schema(OrderStatusReported.TYPE, refer_to=_SCHEMAS)[0]
    details = schemas.pop("OrderDetails")
    schemas["Order"] = {
        "type": "object",
        "properties": status["properties"] | details["properties"],
        "required": status["required"] + details["required"],
    }
    return schemas


def _embeddable(schema: JsonSchema) -> JsonSchema:
    return {name: value for name, value in schema.items() if name not in {"$schema", "$id", "$defs", "title"}}


def _object(required: dict[str, JsonSchema], optional: dict[str, JsonSchema] | None = None) -> JsonSchema:
    return {"type": "object", "properties": required | (optional or {}), "required": list(required)}


def _other_schemas() -> dict[str, JsonSchema]:
    attributes: dict[str, JsonSchema] = dict.fromkeys(
        ("specversion", "id", "source", "type", "datacontenttype"), _TEXT
    )
    data = {
        "type": "object",
        "additionalProperties": True,
        "description": "Its schema is named after `type`, such as `OrderHeld`.",
    }
    event = _object(describe_attributes({**attributes, "time": INSTANT_SCHEMA, "data": data}))
    archived = "Earlier `order.funded` and `hold.released` events are archived, and may be missing."
    return {
        "Event": event,
        # The common attributes are for generators that make no unions.
        "FeedEvent": event | _union(model for model in OUTGOING if model not in ANSWERS),
        "WebhookEvent": event | _union([*OUTGOING, TEST_EVENT]),
        "EventPage": _object(
            {
                "events": _array("FeedEvent", "The page's events, which may be none."),
                "next": _text("Store it once the page is handled, and send it as `cursor`."),
                "has_more": {"type": "boolean", "description": "Whether to ask again at once."},
            },
            {"complete_from": {**INSTANT_SCHEMA, "description": archived}},
        ),
        "Key": _object(
            {
                "kty": _text("The key type, `OKP`."),
                "crv": _text("`Ed25519` for signatures, or `X25519` for encryption."),
                "x": _text("The public key, in unpadded base64url."),
                "use": _text("`sig` verifies Holdfast's events, and `enc` encrypts `sealed`."),
                "kid": _text("The key's id."),
            }
        ),
        "KeySet": _object({"keys": _array("Key", "Holdfast's public keys.")}),
        "SellerLinkRequest": _link_request(),
        "SellerLink": _object(
            {
                "url": _text("The seller page's address, with the link's secret token."),
                "expires_at": {**INSTANT_SCHEMA, "description": "When the link stops working."},
            }
        ),
        "NotAnswered": _object({"detail": _text("How to get the answer.")}),
    }


def _problem_schemas() -> dict[str, JsonSchema]:
    reasons = ", ".join(f"`{reason}`" for reason in Reason)
    return {
        "InvalidField": _object(
            {"field": _text("A path, such as `splits.0.amount`."), "detail": _text("What is wrong with it.")}
        ),
        "Problem": _object(
            {
                "type": _text("Always `about:blank`, as in RFC 9457."),
                "title": _text("The name of the HTTP status."),
                "status": {"type": "integer", "description": "The HTTP status."},
                "detail": _text("What went wrong, in words that may change."),
            },
            {
                "reason": {"type": "string", "description": f"One of {reasons}."},
                "event": _ref("Event") | {"description": "The rejection, if Holdfast has emitted one."},
                "errors": _array("InvalidField", "The invalid fields."),
            },
        ),
    }
