"""The JSON Schemas, AsyncAPI document and events page are valid and up to date with schemas/."""

import base64
import copy
import json
import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft7Validator, Draft202012Validator

from holdfast.cli.contract_files import asyncapi, contract_files
from infra.crypto.signatures import Scheme, VerifyingKey, verify
from schemas.examples import EXAMPLES, SEALED_EXAMPLES, example_event
from schemas.inbound import INBOUND, InvalidData, validate_data
from schemas.json_schemas import RULES_IN_WORDS, SEALED, event_schema, sealed_schema
from schemas.outgoing import OUTGOING
from tests.workflow_support.sources import sources, texts
from tools.contract_pages import REFERENCE

CHECKOUT = Path(__file__).parents[3]
DOCS = CHECKOUT / "docs"
TYPES = [*INBOUND, *OUTGOING]
ASYNCAPI = asyncapi()


def test_generated_files_are_up_to_date() -> None:
    generated = contract_files(REFERENCE)
    committed = {name: (DOCS / name).read_text() for name in generated if (DOCS / name).exists()}
    committed |= {
        f"{kind}/{path.name}": path.read_text()
        for kind in ("schemas", "examples")
        for path in (DOCS / kind).glob("*")
    }
    differing = sorted(
        name for name in generated.keys() | committed.keys() if generated.get(name) != committed.get(name)
    )
    assert differing == [], "run `make contract` and commit what it writes"


def test_asyncapi_document_validates_against_the_official_schema() -> None:
    """The schema is https://github.com/asyncapi/spec-json-schemas, version 3.0.0 (Apache-2.0)."""
    schema = json.loads((Path(__file__).parent / "asyncapi-3.0.0.json").read_text())
    Draft7Validator(schema).validate(asyncapi())


def test_example_messages_verify_with_the_example_key() -> None:
    [jwk] = json.loads((DOCS / "examples" / "keys.json").read_text())["keys"]
    key = VerifyingKey("test-only", Scheme.ED25519, frozenset(), base64.urlsafe_b64decode(jwk["x"] + "="))
    for type_ in TYPES:
        message = json.loads((DOCS / "examples" / f"{type_}.json").read_text())
        signed_at = datetime.fromtimestamp(int(message["headers"]["webhook-timestamp"]), UTC)
        body = message["body"].encode()
        verify(
            body=body,
            headers=message["headers"],
            keys=[key],
            now=signed_at,
            max_age_s=1,
            max_ahead_s=1,
            scopes=None,
        )
        assert json.loads(body) == example_event(type_)


def test_every_event_has_an_example_and_inbound_events_have_documented_rules() -> None:
    assert set(EXAMPLES) == set(TYPES), "write one in schemas/examples.py"
    assert set(SEALED_EXAMPLES) == set(SEALED)
    assert set(RULES_IN_WORDS) == set(INBOUND), "say in schemas/json_schemas.py what no schema can"


def test_outbound_samples_can_be_deduplicated_and_ordered() -> None:
    samples = {
        type_: json.loads(json.loads((DOCS / f"examples/{type_}.json").read_bytes())["body"])
        for type_ in OUTGOING
    }
    assert len({event["id"] for event in samples.values()}) == len(OUTGOING)
    for type_, event in samples.items():
        assert ("sequence" in event["data"]) == ("sequence" in OUTGOING[type_].model_fields), type_
    for history in (
        ("withdrawal.accepted", "payout.submitted", "payout.settled", "payout.returned"),
        ("order.funded", "order.unfunded"),
        ("seller.frozen", "seller.unfrozen"),
    ):
        numbers = [samples[type_]["data"]["sequence"] for type_ in history]
        assert numbers == sorted(set(numbers))


def test_every_example_detail_text_exists_in_the_source() -> None:
    sent = {
        text
        for path, tree in sources().items()
        if path.startswith(("workers/", "schemas/order_paid.py"))
        for text in texts(tree)
    }
    details = {data["detail"] for data in EXAMPLES.values() if "detail" in data}
    assert details

    def is_sent(detail: str) -> bool:
        # A placeholder stands for one word, such as an id or an amount.
        forms = (re.split(r"\{\w*\}", text) for text in sent if text[:6] == detail[:6])
        return any(re.fullmatch(r"\S+".join(map(re.escape, parts)), detail) for parts in forms)

    assert [detail for detail in sorted(details) if not is_sent(detail)] == []


@pytest.mark.parametrize("type_", TYPES)
def test_example_matches_its_schema_and_its_model(type_: str) -> None:
    schema = event_schema(type_)
    Draft202012Validator.check_schema(schema)
    Draft202012Validator(schema).validate(example_event(type_))
    if type_ in INBOUND:
        assert not isinstance(validate_data(type_, EXAMPLES[type_]), InvalidData)
    else:
        OUTGOING[type_].model_validate(EXAMPLES[type_])


@pytest.mark.parametrize("type_", SEALED)
def test_encrypted_example_matches_its_schema_and_its_model(type_: str) -> None:
    schema = sealed_schema(type_)
    Draft202012Validator.check_schema(schema)
    Draft202012Validator(schema).validate(SEALED_EXAMPLES[type_])
    SEALED[type_].model_validate(SEALED_EXAMPLES[type_])


@pytest.mark.parametrize("type_", INBOUND)
def test_json_schema_and_model_both_refuse_invalid_event_data(type_: str) -> None:
    """The cases are an unknown field, a missing required field, and null, empty or mistyped values."""
    validator = Draft202012Validator(event_schema(type_))
    required = {name for name, field in INBOUND[type_].model_fields.items() if field.is_required()}
    invalid: list[dict[str, Any]] = [EXAMPLES[type_] | {"surprise": 1}]
    for name in EXAMPLES[type_]:
        # A bank's reference may be empty.
        empty = () if (type_[:5], name) == ("bank.", "bank_reference") else ("",)
        invalid += [EXAMPLES[type_] | {name: value} for value in (None, True, {}, *empty)]
        if name in required:
            invalid.append({key: value for key, value in EXAMPLES[type_].items() if key != name})
    for data in invalid:
        assert isinstance(validate_data(type_, copy.deepcopy(data)), InvalidData), data
        assert not validator.is_valid(example_event(type_) | {"data": data}), data


@pytest.mark.parametrize("type_", OUTGOING)
def test_outgoing_schemas_accept_unknown_fields(type_: str) -> None:
    event = example_event(type_)
    grown = event | {"data": event["data"] | {"new_field": 1}, "newattribute": "x"}
    Draft202012Validator(event_schema(type_)).validate(grown)


@pytest.mark.parametrize("type_", TYPES)
def test_asyncapi_message_validates_like_the_json_schema(type_: str) -> None:
    payload = ASYNCAPI["components"]["messages"][type_]["payload"]
    validator = Draft7Validator({**payload, "components": ASYNCAPI["components"]})
    event = example_event(type_)
    validator.validate(event)
    assert not validator.is_valid({name: value for name, value in event.items() if name != "data"})
    assert not validator.is_valid(event | {"data": {}})


def test_every_asyncapi_reference_resolves() -> None:
    for reference in re.findall(r'"\$ref": "([^"]+)"', json.dumps(ASYNCAPI)):
        found: Any = ASYNCAPI
        for part in reference.removeprefix("#/").split("/"):
            found = found[part]
        assert found


def _shown_events() -> list[tuple[str, dict[str, Any]]]:
    """Find every whole event that a page shows, alone or in what a command printed."""
    found = []
    for page in sorted([*CHECKOUT.glob("*.md"), *DOCS.rglob("*.md")]):
        text = page.read_text()
        for start in re.finditer(r'^\{\s*"specversion"', text, flags=re.MULTILINE):
            event, _ = json.JSONDecoder().raw_decode(text, start.start())
            found.append((f"{page.relative_to(CHECKOUT)}: {event['type']}", event))
    return found


DOCUMENTED_EVENTS = _shown_events()


def test_the_contracts_example_event_is_found() -> None:
    assert "docs/reference/contract.md: order.paid" in dict(DOCUMENTED_EVENTS)


def test_event_reference_shows_the_example_of_every_type() -> None:
    page = (DOCS / "reference/events.md").read_text()
    shown = [
        json.loads(block) for block in re.findall(r"^```json\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    ]
    examples = [*(example_event(type_)["data"] for type_ in TYPES), *SEALED_EXAMPLES.values()]
    assert [example for example in examples if example not in shown] == []


@pytest.mark.parametrize("event", [pytest.param(event, id=where) for where, event in DOCUMENTED_EVENTS])
def test_documented_event_matches_its_schema(event: dict[str, Any]) -> None:
    schema = event_schema(event["type"])
    if event["data"] == {}:  # shown for its envelope only
        schema["properties"]["data"] = {}
    Draft202012Validator(schema).validate(event)
