"""Internal commands: JSON messages on Holdfast's own queues that carry the ids of committed rows."""

from typing import ClassVar

from pydantic import BaseModel, ConfigDict, ValidationError

MAX_IDS = 512


class MalformedCommand(ValueError):
    """A message on an internal queue is not a valid command; a retry cannot help."""


class InternalCommand(BaseModel):
    """A message from one worker to another, or to itself. `NAME` is its AMQP type."""

    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)
    NAME: ClassVar[str]


def decode_command[CommandT: InternalCommand](kind: type[CommandT], body: bytes) -> CommandT:
    """
    Read a command's JSON.

    Raises:
        MalformedCommand: it is not a valid command of that type; the message names the field.
    """
    try:
        return kind.model_validate_json(body, strict=True)
    except ValidationError as error:
        first = error.errors(include_input=False, include_url=False)[0]
        # Extra field names and characters of a bad id are untrusted input: emit one bounded line of ASCII.
        where = ".".join(str(part) for part in first["loc"])[:128] or "body"
        shown = ascii(f"{where}: {first['msg']}")[1:-1][:300]
        raise MalformedCommand(f"{kind.NAME}: {shown}") from None
