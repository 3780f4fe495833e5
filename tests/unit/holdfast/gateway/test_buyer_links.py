"""The API and the Python client make the same link to the buyer's page, whose signature fits no event."""

import base64
import json
from datetime import UTC, datetime

import pytest
from pydantic import HttpUrl, ValidationError

from holdfast.gateway.buyer_links import BuyerLinkQuery, make_link, parse_token
from holdfast_client import BadKey, Publisher, SigningKey
from infra.crypto.bearer_keys import parse_bearer_key
from infra.crypto.signatures import Scheme, SignatureRefused, VerifyingKey, is_signed, verify
from tests.workflow_support.system import CHECKOUT

API_KEY = f"hf_acme_{'A' * 43}"
BEARER = parse_bearer_key(API_KEY)
PAGE_URL = "https://pay.example.com"
PROBLEM_URL = "https://acme.example.com/help"
# Buyers keep links, so this one must always stay valid.
TOKEN = (
    "O2onvFri8ooLCQw7xh2gbw77mwqVqJVgU2oxIkpEZ5a4IYDxhIVABzB4Yle9dCIcnZX2_hMpcx_5T3sUpkJ9zAS4Lg"
    "5hY21lCjE3Cmh0dHBzOi8vYWNtZS5leGFtcGxlLmNvbS9oZWxw"
)


@pytest.fixture
def make_client(tmp_path):
    [signing] = json.loads((CHECKOUT / "docs/examples/keys.json").read_text())["keys"]
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [signing, signing | {"crv": "X25519", "use": "enc"}]}))

    def make(key=API_KEY, page_url=f"{PAGE_URL}/"):
        options = {"shop": "acme", "key": SigningKey(key), "holdfast_keys": keys, "page_url": page_url}
        return Publisher("amqp://unused.invalid", **options)

    return make


def link_of_the_api(order_id, **changes):
    query = BuyerLinkQuery(order_id=order_id, **{"problem_url": PROBLEM_URL} | changes)
    return make_link(BEARER, query, HttpUrl(PAGE_URL)).url


def test_api_and_client_make_the_pinned_link(make_client):
    link = f"{PAGE_URL}/order/{TOKEN}?locale=de-CH"
    assert link_of_the_api("17", locale="de-CH") == link
    assert make_client().buyer_link(17, problem_url=PROBLEM_URL, locale="de-CH") == link


@pytest.mark.parametrize("order_id", ["a", "ab", "abc", " /?#%.. <b>", "~" * 64])
def test_token_carries_any_order_id(order_id):
    token = parse_token(link_of_the_api(order_id).rpartition("/")[2])
    assert (token.shop_id, token.order_id, token.problem_url) == ("acme", order_id, PROBLEM_URL)
    assert is_signed(BEARER.public, token.signature, token.signed)


@pytest.mark.parametrize("text", ["", "é", "a", TOKEN[:90], "A" * 200, "_" * 200])
def test_other_text_is_no_token(text):
    assert parse_token(text) is None


@pytest.mark.parametrize(
    "changes",
    [
        {"problem_url": "http://acme.example.com"},
        {"problem_url": "javascript:alert(1)"},
        {"problem_url": "https://acme.example.com@other.example.com"},
        {"problem_url": f"{PROBLEM_URL}\n"},
        {"problem_url": f"{PROBLEM_URL}/{'a' * 512}"},
        {"locale": "de&x=1"},
    ],
)
def test_api_and_client_refuse_a_bad_address_or_locale(make_client, changes):
    [field] = changes
    with pytest.raises(ValidationError, match=field):
        link_of_the_api("o-1", **changes)
    with pytest.raises(ValueError, match=field):
        make_client().buyer_link("o-1", **{"problem_url": PROBLEM_URL} | changes)


def test_client_explains_an_hmac_key_and_a_missing_page_url(make_client):
    with pytest.raises(BadKey, match="needs an Ed25519 or API key"):
        make_client(key=f"whsec_{'A' * 32}").buyer_link("o-1", problem_url=PROBLEM_URL)
    with pytest.raises(ValueError, match="page_url is required"):
        make_client(page_url=None).buyer_link("o-1", problem_url=PROBLEM_URL)


def test_links_signature_does_not_verify_as_an_event():
    now = datetime.now(UTC)
    token = parse_token(link_of_the_api(f"o.{int(now.timestamp())}.{{}}").rpartition("/")[2])
    webhook_id, timestamp, body = token.signed.decode().split(".", 2)
    headers = {
        "webhook-id": webhook_id,
        "webhook-timestamp": timestamp,
        "webhook-signature": f"v1a,{base64.b64encode(token.signature).decode()}",
    }
    keys = [VerifyingKey("k", Scheme.ED25519, frozenset({"orders"}), BEARER.public)]
    with pytest.raises(SignatureRefused, match="webhook-id is too long or not printable"):
        verify(
            body=body.encode(), headers=headers, keys=keys, now=now, max_age_s=9, max_ahead_s=9, scopes=None
        )
