"""The contract as files: JSON Schemas, the AsyncAPI and OpenAPI documents, and the page of events."""

import base64
import json
from importlib.metadata import version
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from infra.crypto.signatures import sign_v1a
from infra.postgres.roles_page import roles_page
from infra.rabbitmq.exchange_names import EVENTS_EXCHANGE, INBOUND_EXCHANGE
from infra.rabbitmq.topology import WORK_QUEUES
from schemas.asyncapi import asyncapi_document, signer
from schemas.envelope import SINGLE_CONTENT_TYPE
from schemas.event_data import EventData
from schemas.examples import SEALED_EXAMPLES, example_event
from schemas.field_table import field_table
from schemas.inbound import INBOUND
from schemas.json_schemas import RULES_IN_WORDS, SEALED, event_schema, sealed_schema
from schemas.outgoing import OUTGOING
from schemas.outgoing_data import OutgoingData
lazy from holdfast.gateway.openapi import openapi_document

PAGE: Final = "events.md"
# A public test key, named in docs/shops/amqp.md; it must never be trusted.
_TEST_KEY: Final = Ed25519PrivateKey.from_private_bytes(bytes([7]) * 32)
_SIGNED_AT: Final = 1_764_111_600
_FIRST_LINES: Final = """\
<!-- Made by `make contract` from schemas/. Change those, not this page. -->

# Events

The fields, rules and an example of each event type. The [message contract](contract.md) covers what
applies to all of them: formats, signatures, sealed content, duplicates and rejections. Each type has a JSON
Schema, linked below, and there is one [AsyncAPI 3 document]({root}asyncapi.json).
`holdfast contract schema TYPE` and `holdfast contract asyncapi` print them.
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
    parts = [_FIRST_LINES.format(root=root), "## Inbound events\n"]
    parts += [_section(type_, model, root) for type_, model in INBOUND.items()]
    parts.append("## Outbound events\n")
    parts += [_section(type_, model, root) for type_, model in OUTGOING.items()]
    return "\n".join(parts)


def _section(type_: str, model: type[EventData | OutgoingData], root: str) -> str:
    description = " ".join((model.__dict__.get("__doc__") or "").split())
    queue = "".join(f" Queue: `{name}`." for name, types in WORK_QUEUES.items() if type_ in types)
    schema = event_schema(type_)
    lines = [
        f"### {type_}",
        "",
        f"Signed by {signer(type_)}.{queue} [JSON Schema]({root}schemas/{type_}.json)",
        "",
    ]
    if description:
        lines += [description, ""]
    lines += field_table(schema["properties"]["data"], schema.get("$defs", {}))
    lines += [f"- {rule}" for rule in RULES_IN_WORDS.get(type_, ())]
    lines += [""] if RULES_IN_WORDS.get(type_) else []
    lines += ["```json", json.dumps(example_event(type_), indent=2), "```", ""]
    if type_ in SEALED:
        sealed = sealed_schema(type_)
        lines += [
            f"Inside `sealed` ([JSON Schema]({root}schemas/{type_}.sealed.json)):",
            "",
            *field_table(sealed, sealed.get("$defs", {})),
            "```json",
            json.dumps(SEALED_EXAMPLES[type_], indent=2),
            "```",
            "",
        ]
    return "\n".join(lines)


def _json(value: object) -> str:
    return json.dumps(value, indent=2) + "\n"
