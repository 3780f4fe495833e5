"""A marketplace that banks through the connector."""

from tests.integration.holdfast.office.bank.conftest import market

__all__ = ["market"]
