"""
Authentication. Workers never see a read or a repeated request, so these checks are the only ones for them.

The database's clock decides whether a key is valid. Keys are cached as briefly as in the workers, and a
request is refused only on keys that were read after it arrived.
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache
from http import HTTPStatus
from typing import Final

from sqlalchemy import Engine

from holdfast.gateway.batching import Batcher
from holdfast.gateway.problems import Problem, unauthorized
from holdfast.gateway.store import ShopKey, find_shop_keys
from infra.crypto.bearer_keys import BearerKey, parse_bearer_key
from infra.crypto.signatures import SignatureRefused, VerifiedSignature, describe_missing, verify
from infra.keys.senders import FRESH_SECONDS
from infra.postgres.polling import poll
from infra.settings import Settings
from schemas.reasons import QuarantineReason

SIGNATURE_SECONDS: Final = 300
# Deriving a key costs as much as signing with it. Keys are secrets, so they are reused only this long.
_DERIVED_SECONDS: Final = 1.0
_derive_key = lru_cache(maxsize=64)(parse_bearer_key)


@dataclass(frozen=True, slots=True)
class _Reading:
    """A shop's keys at the database's time `at`; `asked_at` is on the monotonic clock, before the query."""

    keys: Sequence[ShopKey]
    at: datetime
    asked_at: float


def read_bearer_key(authorization: Sequence[str]) -> BearerKey:
    """
    Parse a request's `Authorization` headers; call it in the event loop.

    Raises:
        Problem: there is not exactly one, with a well-formed key.
    """
    scheme, _, token = authorization[0].partition(" ") if len(authorization) == 1 else ("", "", "")
    key = _parse(token.strip()) if scheme.lower() == "bearer" else None
    if key is None:
        raise unauthorized("send an API key in the header `Authorization: Bearer hf_<shop>_<seed>`")
    return key


def _parse(token: str) -> BearerKey | None:
    if not _derive_key.cache_info().currsize:
        asyncio.get_running_loop().call_later(_DERIVED_SECONDS, _derive_key.cache_clear)
    return _derive_key(token)


class Access:
    """Checks a request's shop, key, scope and validity period. Methods raise `Problem` to refuse."""

    def __init__(self, engine: Engine, settings: Settings) -> None:
        self._engine = engine
        self._settings = settings
        # Only shops that have a valid key, so invented names take no memory.
        self._cached: dict[str, _Reading] = {}
        self._reader = Batcher("keys", self._read)
        self._read_again_at = 0.0

    async def admit_bearer(self, bearer: BearerKey, scopes: tuple[str, ...]) -> datetime:
        """Admit an API key that has any of these scopes; return the time."""
        public = bearer.public

        def check(keys: Sequence[ShopKey], now: datetime) -> datetime:
            matching = [
                shop_key.key for shop_key in keys if shop_key.is_bearer and shop_key.key.material == public
            ]
            if not matching:
                raise unauthorized(
                    "the API key is unknown, expired or revoked; `holdfast shop api-key add` registers one"
                )
            if all(key.scopes.isdisjoint(scopes) for key in matching):
                raise Problem(HTTPStatus.FORBIDDEN, describe_missing(scopes))
            return now

        return await self._admit(bearer.shop_id, check)

    async def admit_signed(
        self, shop_id: str, scopes: tuple[str, ...], headers: Mapping[str, str], body: bytes
    ) -> VerifiedSignature:
        """Admit a message that the shop has just signed with any of its Ed25519 keys."""

        def check(keys: Sequence[ShopKey], now: datetime) -> VerifiedSignature:
            try:
                return verify(
                    body=body,
                    headers=headers,
                    keys=[shop_key.key for shop_key in keys],
                    now=now,
                    max_age_s=min(SIGNATURE_SECONDS, self._settings.signature_max_age_seconds),
                    max_ahead_s=min(SIGNATURE_SECONDS, self._settings.signature_max_ahead_seconds),
                    scopes=scopes,
                )
            except SignatureRefused as error:
                if error.reason is QuarantineReason.WRONG_SCOPE:
                    raise Problem(HTTPStatus.FORBIDDEN, error.detail) from None
                if error.reason is QuarantineReason.STALE_TIMESTAMP:
                    raise unauthorized(f"{error.detail}, and sign each attempt anew") from None
                raise unauthorized(f"{error.detail}; sign now, with a registered Ed25519 key") from None

        return await self._admit(shop_id, check)

    async def _admit[Checked](
        self, shop_id: str, check: Callable[[Sequence[ShopKey], datetime], Checked]
    ) -> Checked:
        cached = self._cached.get(shop_id)
        if cached is not None and time.monotonic() - cached.asked_at < self._settings.key_cache_seconds:
            try:
                return _apply(check, cached)
            except Problem:
                pass  # The key may be newer than the cache.
        fresh = await self._reader.submit(shop_id)
        if fresh.keys:
            self._cached[shop_id] = fresh
        else:
            self._cached.pop(shop_id, None)
        return _apply(check, fresh)

    def _read(self, shop_ids: Sequence[str]) -> list[_Reading]:
        # However many requests have wrong keys, they cost the database one query in this interval.
        time.sleep(max(0.0, self._read_again_at - time.monotonic()))
        asked_at = time.monotonic()
        self._read_again_at = asked_at + FRESH_SECONDS
        now, keys = poll(self._engine, lambda connection: find_shop_keys(connection, set(shop_ids)))
        return [_Reading(keys.get(shop_id, ()), now, asked_at) for shop_id in shop_ids]


def _apply[Checked](check: Callable[[Sequence[ShopKey], datetime], Checked], reading: _Reading) -> Checked:
    now = reading.at + timedelta(seconds=time.monotonic() - reading.asked_at)
    return check(
        [shop_key for shop_key in reading.keys if shop_key.not_after is None or now < shop_key.not_after], now
    )
