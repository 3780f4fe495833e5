"""Verify many messages under one HMAC key; what this does not accept goes to `signatures.verify`."""

import binascii
import hmac
from collections.abc import Mapping
from datetime import datetime

from infra.security.signatures import HMAC_MARK, MAX_TIMESTAMP_DIGITS, VerifyingKey, begun_hmac, is_fresh
from schemas.envelope import ID_HEADER, SIGNATURE_HEADER, TIMESTAMP_HEADER


class HmacVerifier:
    """
    The fast path for messages with exactly one signature, by one HMAC key; `verify` handles all other cases.

    Made for one batch. The caller checks the key's scope.
    """

    def __init__(self, key: VerifyingKey, *, now: datetime, max_age_s: int, max_ahead_s: int) -> None:
        self.key_id = key.key_id
        self._begin = begun_hmac(key.material).copy
        self._now_s, self._max_age_s, self._max_ahead_s = now.timestamp(), max_age_s, max_ahead_s
        # The messages of a batch were signed within a few seconds, so each timestamp is judged once.
        self._seconds: dict[str, int | None] = {}

    def verify(self, webhook_id: str, headers: Mapping[str, object], body: bytes) -> int | None:
        """Return a message's timestamp if it has this id, is fresh and is signed by the key; else None."""
        timestamp, signature = headers.get(TIMESTAMP_HEADER), headers.get(SIGNATURE_HEADER)
        if headers.get(ID_HEADER) != webhook_id or type(timestamp) is not str or type(signature) is not str:
            return None
        try:
            seconds = self._seconds[timestamp]
        except KeyError:
            seconds = self._seconds[timestamp] = self._fresh_seconds(timestamp)
        if seconds is None or not signature.isascii():
            return None
        mac = self._begin()
        mac.update(f"{webhook_id}.{timestamp}.".encode() + body)
        expected = HMAC_MARK + binascii.b2a_base64(mac.finalize(), newline=False).decode()
        return seconds if hmac.compare_digest(expected, signature) else None

    def _fresh_seconds(self, timestamp: str) -> int | None:
        if not (timestamp.isascii() and timestamp.isdecimal() and len(timestamp) <= MAX_TIMESTAMP_DIGITS):
            return None
        seconds = int(timestamp)
        return seconds if is_fresh(self._now_s - seconds, self._max_age_s, self._max_ahead_s) else None
