"""The options of `shop create` that set up the shop's connection, as opposed to its terms."""

from typing import Final

CONNECTION_OPTIONS: Final = (
    "ed25519", "scope", "http", "api_url", "page_url", "webhook_url", "facts_only",
    "webhook_secret_file", "broker_url", "out",
)  # fmt: skip
