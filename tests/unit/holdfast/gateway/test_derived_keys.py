"""An API key is derived once for the requests of a moment, and then forgotten."""

import asyncio

from holdfast.gateway import access
from infra.crypto.bearer_keys import generate_bearer_key


def test_key_is_reused_briefly_and_only_for_its_own_token(monkeypatch):
    monkeypatch.setattr(access, "_DERIVED_SECONDS", 0)
    access._derive_key.cache_clear()
    key, other = generate_bearer_key("acme"), generate_bearer_key("acme")

    def read(bearer):
        return access.read_bearer_key([f"Bearer {bearer.reveal()}"])

    async def requests():
        first = read(key)
        assert read(key) is first
        assert first.public == key.public
        assert read(other).public == other.public
        forgotten = asyncio.Event()
        asyncio.get_running_loop().call_later(0.001, forgotten.set)
        await forgotten.wait()
        assert read(key) is not first

    asyncio.run(requests())
