"""
The audit's SQL spells each content hash with the fields of its event's model, in their order.

Otherwise it calls every row forged whose event has the missing field. These tests read the statements that
the audit runs, so they also find a hash outside accounting/audit/invariants/signed_content.py.
"""

import re
from dataclasses import dataclass, field
from typing import get_args

import pytest
from pydantic import BaseModel

from accounting.audit.run import CHECKS
from schemas.inbound import INBOUND
from schemas.order_paid import OrderPaid, Split

# Optional fields whose absence the row does not show, so the audit tries a hash without them too.
TRIED_WITHOUT = {"order.paid": "protection_days", "bank.statement_closed": "sequence"}
# Nested objects that are stored as the JSON that was hashed.
STORED_AS_JSON = {("order.paid", "splits")}

_TOKEN = re.compile(r"--[^\n]*|'(?P<type>[a-z_.]+)' \|\| chr\(10\)|'(?P<text>[^']*)'|(?P<call>\w*)\(|\)")


@dataclass
class SpelledObject:
    """A JSON object that a statement concatenates; `type_` is None for a nested one."""

    type_: str | None
    call_depth: int
    fields: list[str] = field(default_factory=list)
    # The fields inside `coalesce`, which a null column leaves out.
    optional: set[str] = field(default_factory=set)


def spelled_objects(statement):
    found = []
    unclosed = []
    calls = []
    type_ = None
    for token in _TOKEN.finditer(statement):
        if token["type"]:
            type_ = token["type"]
        elif token["call"] is not None:
            calls.append(token["call"])
        elif token[0] == ")":
            calls.pop()
        elif token["text"] == "{":
            unclosed.append(SpelledObject(type_, len(calls)))
            type_ = None
        elif token["text"] == "}":
            found.append(unclosed.pop())
        elif name := re.match(r'"(\w+)":', token["text"] or ""):
            unclosed[-1].fields.append(name[1])
            if "coalesce" in calls[unclosed[-1].call_depth :]:
                unclosed[-1].optional.add(name[1])
    return found


SPELLED = {check.name: spelled_objects(check.statement) for check in CHECKS}
HASHED = sorted(
    {(check, spelled.type_) for check, found in SPELLED.items() for spelled in found if spelled.type_}
)
EACH_HASH = pytest.mark.parametrize(("check", "type_"), HASHED)


def content_fields(model):
    excluded = getattr(model, "NO_CONTENT", ())
    return {name: info for name, info in model.model_fields.items() if name not in excluded}


def optional_fields(model):
    return {name for name, info in content_fields(model).items() if info.default is None}


def models_in(annotation):
    """Yield the models in a field's type, at any depth."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
        for info in annotation.model_fields.values():
            yield from models_in(info.annotation)
    for argument in get_args(annotation):
        yield from models_in(argument)


@EACH_HASH
def test_audit_hashes_the_event_models_fields_in_the_same_order(check, type_):
    fields = list(content_fields(INBOUND[type_]))
    expected = {tuple(fields), tuple(name for name in fields if name != TRIED_WITHOUT.get(type_))}
    assert {tuple(spelled.fields) for spelled in SPELLED[check] if spelled.type_ == type_} == expected


@EACH_HASH
def test_a_hash_leaves_out_an_optional_field_that_is_absent(check, type_):
    expected = optional_fields(INBOUND[type_]) - {TRIED_WITHOUT.get(type_)}
    assert all(spelled.optional == expected for spelled in SPELLED[check] if spelled.type_ == type_), expected


@pytest.mark.parametrize("check", sorted({check for check, _ in HASHED}))
def test_audit_hashes_nested_objects_with_the_fields_of_their_models(check):
    models = [
        model
        for type_ in {spelled.type_ for spelled in SPELLED[check]} - {None}
        for name, info in content_fields(INBOUND[type_]).items()
        if (type_, name) not in STORED_AS_JSON
        for model in models_in(info.annotation)
    ]
    spelled = {
        (*spelled.fields, frozenset(spelled.optional)) for spelled in SPELLED[check] if spelled.type_ is None
    }
    assert spelled == {(*content_fields(model), frozenset(optional_fields(model))) for model in models}


def test_stored_splits_are_the_json_that_was_hashed():
    split = Split(seller_id="s-1", amount=100, fee=5)
    assert split.model_fields_set == set(Split.model_fields), "give this split every field"
    order = OrderPaid.model_construct(splits=(split, Split(seller_id="s-2", amount=1)))
    assert f'{{"splits":{order.splits_json()}}}' == order.model_dump_json(exclude_none=True)


def test_every_content_hash_in_the_audits_sql_is_covered_by_these_tests():
    for check in CHECKS:
        hashes = [spelled for spelled in SPELLED[check.name] if spelled.type_]
        assert len(hashes) == check.statement.count("chr(10)"), f"{check.name}: use `_content_hash`"
