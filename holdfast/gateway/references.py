"""Supplies the `bank_reference` of an order that is posted without one, before the API signs it."""

import re
from collections.abc import Sequence
from typing import Final

from msgspec import DecodeError, Struct
from msgspec.json import Decoder
from sqlalchemy import Engine

from holdfast.gateway.batching import Batcher
from holdfast.gateway.store import find_reference_sources
from infra.postgres.polling import poll
from ledger.ids import ShopId
from ledger.references import derive_reference
from schemas.fields import EXTERNAL_ID_PATTERN, unanchored


class _Order(Struct):
    order_id: object = None
    bank_reference: object = None


_ORDER: Final = Decoder(_Order)
_ORDER_ID: Final = re.compile(unanchored(EXTERNAL_ID_PATTERN))


class References:
    """Chooses references for all requests of a process; `lookups` is from `create_lookup_engine`."""

    def __init__(self, lookups: Engine) -> None:
        self._lookups = lookups
        self._reader = Batcher("references", self._read)

    async def choose(self, shop_id: ShopId, body: bytes) -> str | None:
        """Return the reference that an order's body lacks; None if it has one, or no prefix fits."""
        try:
            order = _ORDER.decode(body)
        except DecodeError, RecursionError, UnicodeDecodeError:
            return None
        if order.bank_reference is not None:
            return None
        order_id = str(order.order_id) if type(order.order_id) in (str, int) else ""
        # Validation reports an invalid id. It must not fail the query that other requests share.
        return await self._reader.submit((shop_id, order_id if _ORDER_ID.fullmatch(order_id) else ""))

    def _read(self, orders: Sequence[tuple[ShopId, str]]) -> list[str | None]:
        """A known order keeps its reference, so that a repeat is no conflict after a change of prefix."""
        sources = poll(self._lookups, lambda connection: find_reference_sources(connection, orders))
        references: list[str | None] = []
        for (shop_id, order_id), (known, prefixes) in zip(orders, sources, strict=True):
            if known:
                references.append(known)
            else:
                derived = (derive_reference(prefix, shop_id, order_id) for prefix in prefixes)
                references.append(next(filter(None, derived), None))
        return references
