"""
Verifies links and reads their orders, within limits.

Anybody can request the page, so a flood must cost the database little: forged links cost one shared query
every `FRESH_SECONDS`, and valid ones are read one at a time, at a limited rate.
"""

import asyncio
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from sqlalchemy import Engine

from holdfast.gateway.batching import Batcher
from holdfast.gateway.buyer_links import Token
from holdfast.gateway.limits import RateLimit
from holdfast.gateway.sending import DATABASE_SECONDS
from holdfast.sellers.buyer_page import store
from holdfast.sellers.buyer_page.stages import OrderView, describe_order
from holdfast.sellers.store import snapshot
from infra.crypto.signatures import is_signed
from infra.keys.senders import FRESH_SECONDS
from infra.postgres.polling import poll

READS_OF_AN_ORDER_PER_MINUTE: Final = 60
READS_OF_A_SHOP_PER_MINUTE: Final = 600


class OrderReader:
    """The state of one process; all of it can be lost at any moment."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._keys = Batcher("buyer-keys", self._read_keys)
        self._read_keys_again_at = 0.0
        self._order_rate = RateLimit(READS_OF_AN_ORDER_PER_MINUTE, "reads of an order")
        self._shop_rate = RateLimit(READS_OF_A_SHOP_PER_MINUTE, "reads of a shop's orders")
        self._thread = ThreadPoolExecutor(1, "buyers")

    async def find(self, token: Token) -> OrderView | None:
        """Return None for a wrong signature or an unknown order; raises `Problem` above the limits."""
        async with asyncio.timeout(DATABASE_SECONDS):
            # Nothing is cached, so a revocation ends a link at once.
            keys = await self._keys.submit(token.shop_id)
            hinted = [key for key in keys if key.startswith(token.key_hint)]
            if not any(is_signed(key, token.signature, token.signed) for key in hinted):
                return None
            # The order's first, so that one link cannot use up its shop's limit.
            self._order_rate.count(f"{token.shop_id}/{token.order_id}")
            self._shop_rate.count(token.shop_id)
            return await asyncio.get_running_loop().run_in_executor(self._thread, self._read_order, token)

    def _read_keys(self, shop_ids: Sequence[str]) -> list[list[bytes]]:
        time.sleep(max(0.0, self._read_keys_again_at - time.monotonic()))
        self._read_keys_again_at = time.monotonic() + FRESH_SECONDS
        keys = poll(self._engine, lambda connection: store.find_link_keys(connection, set(shop_ids)))
        return [keys.get(shop_id, []) for shop_id in shop_ids]

    def _read_order(self, token: Token) -> OrderView | None:
        with snapshot(self._engine) as connection:
            records = store.find_order_records(connection, token.shop_id, token.order_id)
        return None if records is None else describe_order(records)
