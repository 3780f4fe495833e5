"""The base of every inbound event's `data`."""

import hashlib
from typing import ClassVar, Final

from pydantic import BaseModel, ConfigDict

# Any key of a shop will do, whatever it is good for.
ANY_SCOPE: Final = "orders or sellers"


class Strict(BaseModel):
    """Frozen, no coercion, nothing extra; a wrong value is never echoed into an error or a log."""

    model_config = ConfigDict(frozen=True, strict=True, extra="forbid", hide_input_in_errors=True)


class EventData(Strict):
    """
    `data` of one type of inbound event.

    TYPE is the CloudEvents type, SCOPE what a shop's key must be good for (None: sent by banks),
    SUBJECT the field that a reply names, REJECTED the reply's type (None: there is no reply), and
    NO_CONTENT the fields that may differ when the same event comes again.
    """

    TYPE: ClassVar[str]
    SCOPE: ClassVar[str | None]
    SUBJECT: ClassVar[str]
    REJECTED: ClassVar[str | None]
    NO_CONTENT: ClassVar[frozenset[str]] = frozenset({"sealed"})

    def content_hash(self) -> bytes:
        """
        Return SHA-256 of the values after validation.

        Field order, white space and time zones of the message make no difference, and `sealed` is left
        out, so the same request sealed anew is the same content; so is what a bank may tell later. Absent
        fields are left out too: a field that is added to the schema later does not change the hash of older
        messages.
        """
        canonical = self.__pydantic_serializer__.to_json(
            self, exclude=set(self.NO_CONTENT), exclude_none=True
        )
        return hashlib.sha256(self.TYPE.encode() + b"\n" + canonical).digest()
