"""The base of every inbound event's `data`."""

import hashlib
from typing import ClassVar, Final

from pydantic import BaseModel, ConfigDict

from schemas.handling import Handling

# The scopes of a shop's own keys, and the `SCOPE` of an event that any of them may send.
SHOP_SCOPES: Final = ("orders", "sellers")
ANY_SCOPE: Final = " or ".join(SHOP_SCOPES)
# The scope of the seller page's key, which signs some events on behalf of a shop's sellers.
AGENT_SCOPE: Final = "agent"
# That key's event ids and withdrawal ids have a prefix, so that it cannot use up the shop's own ids.
AGENT_ID_PREFIXES: Final = ("page-", "schedule-")


class Strict(BaseModel):
    """A base model: immutable, no type coercion, no unknown fields, and no input values in errors."""

    model_config = ConfigDict(
        frozen=True, strict=True, extra="forbid", hide_input_in_errors=True, defer_build=True
    )


class EventData(Strict):
    """`data` of one type of inbound event.

    TYPE is the CloudEvents type, SCOPE the scope that a shop's key needs (None: sent by banks), SUBJECT the
    field that a reply names, REJECTED the reply's type (None: there is no reply), HANDLING its queue and
    ordering, NO_CONTENT the fields that may differ when the same event is resent, and AGENT whether the
    seller page's key may sign it too.
    """

    TYPE: ClassVar[str]
    SCOPE: ClassVar[str | None]
    SUBJECT: ClassVar[str]
    REJECTED: ClassVar[str | None]
    HANDLING: ClassVar[Handling]
    NO_CONTENT: ClassVar[frozenset[str]] = frozenset({"sealed", "passkey_signature"})
    AGENT: ClassVar[bool] = False

    @classmethod
    def shop_scopes(cls) -> tuple[str, ...]:
        """Return the scopes of which a shop's key needs one; there are none for a bank's event."""
        if cls.SCOPE is None:
            return ()
        return SHOP_SCOPES if cls.SCOPE == ANY_SCOPE else (cls.SCOPE,)

    @classmethod
    def signing_scopes(cls) -> tuple[str, ...] | None:
        """Return the scopes of all keys that may sign this type; None if any key of its bank may."""
        if cls.SCOPE is None:
            return None
        return (*cls.shop_scopes(), AGENT_SCOPE) if cls.AGENT else cls.shop_scopes()

    @property
    def needs_link(self) -> bool:
        """Whether the seller needs a live link if the seller page's key signs this event."""
        return True

    def content_hash(self) -> bytes:
        """Return SHA-256 of the values after validation.

        Field order, white space and time zones make no difference. `sealed` and its signature are excluded,
        so a re-encrypted request has the same hash, and so are fields that a bank may report later. Absent
        fields are excluded too, so adding a field to the schema does not change the hash of older messages.
        """
        canonical = self.__pydantic_serializer__.to_json(
            self, exclude=set(self.NO_CONTENT), exclude_none=True
        )
        return hashlib.sha256(self.TYPE.encode() + b"\n" + canonical).digest()
