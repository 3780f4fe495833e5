"""The base of every inbound event's `data`."""

import hashlib
from typing import ClassVar, Final

from pydantic import BaseModel, ConfigDict

from schemas.handling import Handling

# A shop's key of any scope is accepted.
ANY_SCOPE: Final = "orders or sellers"


class Strict(BaseModel):
    """A base model: immutable, no type coercion, no unknown fields, and no input values in errors."""

    model_config = ConfigDict(frozen=True, strict=True, extra="forbid", hide_input_in_errors=True)


class EventData(Strict):
    """`data` of one type of inbound event.

    TYPE is the CloudEvents type, SCOPE the scope that a shop's key needs (None: sent by banks), SUBJECT the
    field that a reply names, REJECTED the reply's type (None: there is no reply), HANDLING its queue and
    ordering, and NO_CONTENT the fields that may differ when the same event is resent.
    """

    TYPE: ClassVar[str]
    SCOPE: ClassVar[str | None]
    SUBJECT: ClassVar[str]
    REJECTED: ClassVar[str | None]
    HANDLING: ClassVar[Handling]
    NO_CONTENT: ClassVar[frozenset[str]] = frozenset({"sealed"})

    def content_hash(self) -> bytes:
        """Return SHA-256 of the values after validation.

        Field order, white space and time zones make no difference. `sealed` is excluded, so a re-encrypted
        request has the same hash, and so are fields that a bank may report later. Absent fields are excluded
        too, so adding a field to the schema does not change the hash of older messages.
        """
        canonical = self.__pydantic_serializer__.to_json(
            self, exclude=set(self.NO_CONTENT), exclude_none=True
        )
        return hashlib.sha256(self.TYPE.encode() + b"\n" + canonical).digest()
