"""The contract as files: JSON Schemas, the AsyncAPI and OpenAPI documents, and the page of events."""

import base64
import json
from collections.abc import Mapping
from importlib.metadata import version
from itertools import chain
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from infra.crypto.signatures import sign_v1a
from infra.postgres.roles_page import roles_page
from infra.rabbitmq.exchange_names import EVENTS_EXCHANGE, INBOUND_EXCHANGE
from infra.rabbitmq.topology import WORK_QUEUES
from schemas.asyncapi import asyncapi_document, signer
from schemas.envelope import OUR_SOURCE, SINGLE_CONTENT_TYPE
from schemas.event_data import EventData
from schemas.examples import SEALED_EXAMPLES, example_event
from schemas.field_table import FieldRow, field_table, find_shared, list_fields, shared_table
from schemas.inbound import INBOUND
from schemas.json_schemas import RULES_IN_WORDS, SEALED, data_schema, event_schema, sealed_schema
from schemas.outgoing import OUTGOING
from schemas.outgoing_data import OutgoingData
lazy from holdfast.gateway.openapi import openapi_document

PAGE: Final = "events.md"
# A public test key, named in docs/shops/amqp.md; it must never be trusted.
_TEST_KEY: Final = Ed25519PrivateKey.from_private_bytes(bytes([7]) * 32)
_SIGNED_AT: Final = 1_764_111_600
_EXAMPLE_WIDTH: Final = 88
_OUTBOUND: Final = f"## Outbound events\n\nHoldfast signs these, and their `source` is `{OUR_SOURCE}`."
_FIRST_LINES: Final = """\
<!-- Made by `make contract` from schemas/. Change those, not this page. -->

# Events

Each event type has its fields and rules here, with an example of its `data`. The
[message contract](contract.md) has the envelope and all that applies to every type.
`holdfast contract schema TYPE` prints a type's JSON Schema, and
`holdfast contract asyncapi` the [AsyncAPI 3 document]({root}asyncapi.json).

Amounts are integers in minor units. A field with a question mark is optional.

## Shared fields

These mean the same in every event that lists them as shared. An id has 1 to 64 printable ASCII characters.
"""


def contract_files(pages_folder: str = "") -> dict[str, str]:
    """Return every generated file's text by its path. The two pages go into `pages_folder`, such as `a/`."""
    files = {f"schemas/{type_}.json": _json(event_schema(type_)) for type_ in (*INBOUND, *OUTGOING)}
    files |= {f"schemas/{type_}.sealed.json": _json(sealed_schema(type_)) for type_ in SEALED}
    files |= {f"examples/{type_}.json": _json(signed_example(type_)) for type_ in (*INBOUND, *OUTGOING)}
    files["examples/keys.json"] = _json(_test_keys())
    files["asyncapi.json"] = _json(asyncapi())
    files["openapi.json"] = _json(openapi_document())
    files[pages_folder + PAGE] = _page(root="../" * pages_folder.count("/"))
    files[pages_folder + "database-roles.md"] = roles_page()
    return files


def signed_example(type_: str) -> dict[str, Any]:
    """Return an event in wire format, signed with the public test key, for testing signature verification."""
    event = example_event(type_)
    body = json.dumps(event, separators=(",", ":"))
    return {
        "content_type": SINGLE_CONTENT_TYPE,
        "routing_key": f"acme.{type_}" if type_ in OUTGOING else type_,
        "headers": sign_v1a(_TEST_KEY, event["id"], _SIGNED_AT, body.encode()),
        "body": body,
    }


def _test_keys() -> dict[str, Any]:
    """Return the JWK Set that verifies the examples, in the format of `holdfast keys public`."""
    raw = _TEST_KEY.public_key().public_bytes_raw()
    x = base64.urlsafe_b64encode(raw, padded=False).decode()
    return {"keys": [{"kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": "test-only", "x": x}]}


def asyncapi() -> dict[str, Any]:
    """Return the AsyncAPI document of this version."""
    return asyncapi_document(
        version=version("holdfast"), inbound_exchange=INBOUND_EXCHANGE, events_exchange=EVENTS_EXCHANGE
    )


def _page(root: str) -> str:
    fields = {type_: _data_fields(type_) for type_ in (*INBOUND, *OUTGOING)}
    sealed = {type_: _sealed_fields(type_) for type_ in SEALED}
    # Inbound events come first, so a shared field shows the limits that requests must keep.
    shared = find_shared([*chain.from_iterable(fields.values()), *chain.from_iterable(sealed.values())])
    lines = [_FIRST_LINES.format(root=root), *shared_table(shared)]
    for heading, models in (("## Inbound events", INBOUND), (_OUTBOUND, OUTGOING)):
        lines += [heading, ""]
        for type_, model in models.items():
            lines += _introduction(type_, model, root)
            lines += field_table(fields[type_], shared)
            if rules := RULES_IN_WORDS.get(type_):
                lines += [*(f"- {rule}" for rule in rules), ""]
            lines += _example(example_event(type_)["data"])
            if type_ in SEALED:
                lines += [f"Inside `sealed` ([schema]({root}schemas/{type_}.sealed.json)):", ""]
                lines += field_table(sealed[type_], shared)
                lines += _example(SEALED_EXAMPLES[type_])
    return "\n".join(lines)


def _data_fields(type_: str) -> list[FieldRow]:
    return list_fields(*data_schema(type_))


def _sealed_fields(type_: str) -> list[FieldRow]:
    schema = sealed_schema(type_)
    return list_fields(schema, schema.get("$defs", {}))


def _introduction(type_: str, model: type[EventData | OutgoingData], root: str) -> list[str]:
    links = f"[Schema]({root}schemas/{type_}.json), [signed example]({root}examples/{type_}.json)"
    if type_ in INBOUND:
        [queue] = [name for name, types in WORK_QUEUES.items() if type_ in types]
        links = f"Signed by {signer(type_)}. Queue: `{queue}`. {links}"
    description = " ".join((model.__dict__.get("__doc__") or "").split())
    return [f"### {type_}", "", links, "", *([description, ""] if description else [])]


def _example(data: Mapping[str, object]) -> list[str]:
    """Return a block of JSON in which the fields fill the lines."""
    lines = ["{"]
    for name, value in data.items():
        field = f"{json.dumps(name)}: {json.dumps(value)},"
        if lines == ["{"]:
            lines[-1] += field
        elif len(lines[-1]) + len(field) < _EXAMPLE_WIDTH:
            lines[-1] += f" {field}"
        else:
            lines.append(f" {field}")
    lines[-1] = lines[-1].removesuffix(",") + "}"
    return ["```json", *lines, "```", ""]


def _json(value: object) -> str:
    return json.dumps(value, indent=2) + "\n"
