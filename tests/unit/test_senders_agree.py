"""The HTTP API and the Python client turn the same request into the same event."""

import pytest

from holdfast.gateway import lenient as api_spellings
from holdfast_client import lenient as client_spellings
from holdfast_client import references as client_references
from holdfast_client import urls as client_urls
from infra import urls
from ledger import references
from schemas.inbound import INBOUND
from schemas.json_schemas import schema_of

# Never change one: a shop's repeated orders would become conflicts.
VECTORS = [
    ("ACME", "acme", "o-1", "RF41ACME65KENK9NCXNW4"),
    ("ACME", "acme", "O-1", "RF58ACME2J495W2YHVAJA"),
    ("ACME", "acme", "o1", "RF63ACMEWY43AWWWY8NEC"),
    ("ACME", "acme-2", "o-1", "RF34ACME32R4CJJ4TJFFA"),
    ("A", "acme", "1001", "RF66A55FPP8M6WP2W9"),
    ("MARKET24", "market-24", 'a "b"/~ ', "RF82MARKET24XH7EJVK3VV74T"),
]


@pytest.mark.parametrize("derive", [references.derive_reference, client_references.derive_reference])
def test_client_and_api_derive_bank_references_that_match_the_pinned_values(derive):
    assert [(*given, derive(*given)) for *given, _ in VECTORS] == VECTORS
    assert {derive(prefix, "acme", "o-1") for prefix in ("", "NINECHARS", "AC-ME")} == {None}


def test_client_and_server_detect_unencoded_url_passwords_with_one_pattern():
    assert client_urls._HOST_AFTER_AUTHORITY == urls._HOST_AFTER_AUTHORITY


def filled(schema, definitions, value):
    schema = definitions.get(schema.get("$ref"), schema)
    if "properties" in schema:
        return {name: filled(field, definitions, value) for name, field in schema["properties"].items()}
    return [filled(schema["items"], definitions, value)] if "items" in schema else value


@pytest.mark.parametrize("model", [model for model in INBOUND.values() if model.SCOPE])
def test_client_and_api_normalize_every_field_identically(model):
    schema, definitions = schema_of(model, refuse_unknown=True, refer_to="")
    unset = dict.fromkeys(schema["properties"].keys() - set(schema["required"]))
    for value in (17, 17.0, True, "eur", "u\u017fd", "2026-11-23T08:00:00+0100", "two\r\nlines"):
        data = filled(schema, definitions, value)
        for given in (data, data | unset):
            assert client_spellings.normalize(given) == api_spellings.normalize(model, given)
