"""Messages outlive releases: in queues, in delay queues for days, and in shops' programs."""

import json
from typing import Any

import pytest

from infra.messaging.commands import decode_command
from schemas.envelope import SINGLE_CONTENT_TYPE, parse_message
from schemas.inbound import InvalidData, validate_data
from schemas.outgoing import OUTGOING
from tests.integration.changing.releases import RELEASES, messages_of
from workers.messages import COMMANDS


@pytest.fixture(params=RELEASES, ids=lambda path: path.name)
def messages(request: pytest.FixtureRequest) -> dict[str, Any]:
    return messages_of(request.param)


def test_events_recorded_from_earlier_versions_still_pass_validation(messages: dict[str, Any]) -> None:
    for old in messages["events"]:
        [envelope] = parse_message(json.dumps(old["event"]).encode(), SINGLE_CONTENT_TYPE)
        assert not isinstance(validate_data(envelope.type, envelope.data), InvalidData), envelope.type


def test_content_hashes_equal_those_of_earlier_releases(messages: dict[str, Any]) -> None:
    """Otherwise a repeat of an order from before the upgrade would be refused as a conflict."""
    for old in messages["events"]:
        data = validate_data(old["event"]["type"], old["event"]["data"])
        assert not isinstance(data, InvalidData)
        assert data.content_hash().hex() == old["content_hash"], old["event"]["type"]


def test_commands_of_an_older_release_are_still_executed(messages: dict[str, Any]) -> None:
    for old in messages["commands"]:
        command = decode_command(COMMANDS[old["type"]], json.dumps(old["body"]).encode())
        assert command.model_dump(mode="json").items() >= old["body"].items()


# Values that only shops which use a later feature receive.
_OPT_IN_VALUES = {
    "order.status_reported.state": {"cancelled"},
    # The first two concern card orders, for which release 0.3 gave no answer at all. The third concerns
    # periods from delivery, whose shops the changelog of 0.13 tells of it.
    "order.status_reported.why": {"provider_fee", "provider_deduction", "delivery"},
    "seller.debited.cause": {"refund"},
    "seller.accepted.change": {"passkey_set"},
}


def _without_new_values(field, schema, released):
    if field not in _OPT_IN_VALUES:
        return schema
    if "anyOf" in schema:
        [values, null] = schema["anyOf"]
        [released_values, _] = released["anyOf"]
        return schema | {"anyOf": [_without_new_values(field, values, released_values), null]}
    new = _OPT_IN_VALUES[field] - set(released["enum"])
    return schema | {"enum": [value for value in schema["enum"] if value not in new]}


def _without_descriptions(schema):
    if isinstance(schema, list):
        return [_without_descriptions(part) for part in schema]
    if isinstance(schema, dict):
        return {key: _without_descriptions(part) for key, part in schema.items() if key != "description"}
    return schema


def test_shops_still_find_every_field_that_a_release_promised(messages: dict[str, Any]) -> None:
    """Types and fields are only ever added: a shop can ignore a new one, but breaks if one is removed."""
    for type_, promised in messages["outgoing"].items():
        schema = OUTGOING[type_].model_json_schema(mode="serialization")["properties"]
        for name, emitted in promised["fields"].items():
            field = f"{type_}.{name}"
            assert name in schema, field
            current = _without_new_values(field, schema[name], emitted)
            assert _without_descriptions(current) == _without_descriptions(emitted), field
        for name in promised["required"]:
            assert OUTGOING[type_].model_fields[name].is_required(), f"{type_}: {name} must always be there"
