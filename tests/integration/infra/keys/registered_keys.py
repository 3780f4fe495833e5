"""Helpers to revoke keys and to control the clock of a worker's key cache."""

from uuid import UUID

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import Connection

from holdfast.office.shops.keys.store import end_sender_key
from infra.keys import senders

SECRET = b"planted-hmac-secret-0123456789ab"
PUBLIC = Ed25519PrivateKey.from_private_bytes(bytes(range(32))).public_key().public_bytes_raw()


def revoke(connection: Connection, kind: senders.SenderKind, sender_id: str, key_id: UUID) -> bool:
    return end_sender_key(connection, kind, sender_id, key_id, until=None, by="ada", why="stolen")


class SteppedClock:
    """The worker's monotonic clock, which a test advances so that the cache expires without waiting."""

    def __init__(self) -> None:
        self.seconds = 1_000.0

    def monotonic(self) -> float:
        return self.seconds

    def sleep(self, seconds: float) -> None:
        self.seconds += seconds
