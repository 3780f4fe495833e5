"""The file that `holdfast shop create` writes for a shop."""

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from holdfast_client.errors import BadKey
from holdfast_client.keys import SigningKey, StrPath, read_json

_ADVICE = "`holdfast shop create` writes it"


@dataclass(frozen=True, slots=True)
class ShopFile:
    """The fields that a client needs. The file is also a JWK Set, with Holdfast's public keys."""

    path: Path
    shop: str
    broker_url: str | None = field(repr=False)
    signing_key: str | None = field(repr=False)
    reference_prefix: str
    api_url: str | None
    page_url: str | None

    @classmethod
    def read(cls, path: StrPath) -> Self:
        """Read the file; raises `BadKey` if it is missing or malformed."""
        file = Path(path).absolute()
        content = read_json(file, _ADVICE)
        fields = content.items() if isinstance(content, dict) else ()
        given = {name: value for name, value in fields if isinstance(value, str)}
        if "shop" not in given:
            raise BadKey(f"{file} is not a shop's file: {_ADVICE}")
        return cls(
            path=file,
            shop=given["shop"],
            broker_url=given.get("broker_url"),
            signing_key=given.get("signing_key"),
            reference_prefix=given.get("reference_prefix", ""),
            api_url=given.get("api_url"),
            page_url=given.get("page_url"),
        )

    def require_broker_url(self) -> str:
        """Return the broker's URL, for reading the shop's queue; raises `BadKey` if the file has none."""
        if self.broker_url is None:
            raise BadKey(
                f"{self.path} has no broker_url: this shop was set up for the HTTP API. Send with a"
                " Publisher, and pass its webhooks to your handler, as docs/shops/integrate.md shows"
            )
        return self.broker_url

    def find_key(self) -> SigningKey:
        """Return the file's own key or, as in production, `SHOP.key` or `SHOP.api-key` in its folder."""
        if self.signing_key is not None:
            return SigningKey(self.signing_key)
        key_file = self.path.parent / f"{self.shop}.key"
        api_key_file = self.path.parent / f"{self.shop}.api-key"
        # If both exist, the one that `holdfast shop create` asks for with this transport is registered.
        candidates = (api_key_file, key_file) if self.broker_url is None else (key_file, api_key_file)
        for candidate in candidates:
            if os.path.lexists(candidate):
                return SigningKey.from_file(candidate)
        bearer = f"--bearer {self.shop} " if self.broker_url is None else ""
        raise BadKey(
            f"{candidates[0]} is missing: put the shop's registered key there, or create one with"
            f" `python -m holdfast_client keygen {bearer}{candidates[0]}`"
        )
