"""Holdfast and its client read an API key's seed in either base64 alphabet."""

import base64

import pytest

from holdfast_client.keys import generate_api_key
from infra.crypto.bearer_keys import parse_bearer_key

# In base64 it begins with `++++////`.
SEED = bytes.fromhex("fbefbeffffff") + bytes(range(26))


# Python 3.15 warns that later versions will discard `+` and `/` in URL-safe base64.
@pytest.mark.filterwarnings("error::FutureWarning")
@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
def test_both_base64_alphabets_give_the_same_api_key(encode, tmp_path):
    text = f"hf_my-shop_{encode(SEED).decode()}"
    file = tmp_path / "api.key"
    file.write_text(text)
    key = parse_bearer_key(text)
    assert key.shop_id == "my-shop"
    assert key.private.private_bytes_raw() == SEED
    assert base64.b64decode(generate_api_key("my-shop", file)) == key.public
