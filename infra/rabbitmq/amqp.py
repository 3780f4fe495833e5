"""All pika setup: connection parameters, and safe decoding of untrusted message properties."""

import logging
import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import parse_qs, urlsplit

import pika
import pika.data
import pika.exceptions
import pika.spec

from infra.rabbitmq.connection import ANSWER_SECONDS, BrokerConnection
from infra.rabbitmq.pika_internals import ConnectorError, decode_properties_as
from infra.settings import SettingsError
from infra.tls import CA_FILE_PARAMETER, split_ca_file, verifying_context

HEARTBEAT_SECONDS = 30
SOCKET_TIMEOUT_SECONDS = 5.0
PERSISTENT = 2
# Reply codes for a closed channel. A refusal does not reveal whether the queue or exchange exists.
ACCESS_REFUSED = 403
NOT_FOUND = 404
MAX_HEADER_BYTES = 64 << 10
UNDECODABLE_PROPERTIES_HEADER = "holdfast-undecodable-properties"

_FLAGS = struct.Struct(">H")
_LENGTH = struct.Struct(">I")
# The size of a header's value, by its type code (AMQP 0-9-1 with RabbitMQ's errata).
_FIXED_SIZES = {
    code: size
    for codes, size in ((b"V", 0), (b"tbB", 1), (b"sUu", 2), (b"Iif", 4), (b"D", 5), (b"LldT", 8))
    for code in codes
}
_LENGTH_PREFIXED = b"SxAF"

# The exceptions for a broken connection, a refused channel or a dead socket. pika's own assertions also fail
# while a connection breaks. If a broker accepts the connection but never answers, pika may raise an
# internal exception that is not an AMQPError.
CONNECTION_ERRORS: tuple[type[BaseException], ...] = (
    pika.exceptions.AMQPError,
    ConnectorError,
    OSError,
    AssertionError,
)


class BadBrokerUrl(SettingsError, ValueError):
    """The broker's URL cannot open a connection; the message contains no password and no parameter value."""

    def __init__(self, cause: str) -> None:
        super().__init__(f"HOLDFAST_BROKER_URL: {cause}")


class GuardedProperties(pika.spec.BasicProperties):
    """
    Message properties that survive any header value.

    The broker passes header values through, and pika decodes them in its read loop. A table that is nested
    more than 32 deep raises there and closes the connection, and the message comes back to break the next
    one. Such a value is kept as raw bytes, and the other properties are intact.

    If the table itself is malformed, the properties become empty, with the raw bytes in one header.
    """

    def decode(self, encoded: bytes, offset: int = 0) -> pika.spec.BasicProperties:
        # Whatever is raised, it must not reach the read loop.
        with suppress(Exception):
            return super().decode(encoded, offset)
        with suppress(Exception):
            return super().decode(_with_decodable_headers(encoded[offset:]))
        evidence = bytes(encoded[: MAX_HEADER_BYTES // 2])
        self.__init__(headers={UNDECODABLE_PROPERTIES_HEADER: evidence})  # type: ignore[misc]
        return self


def _with_decodable_headers(encoded: bytes) -> bytes:
    """Rewrite encoded properties so that each header value that pika cannot decode is a byte array."""
    [flags] = _FLAGS.unpack_from(encoded)
    table = _FLAGS.size
    for flag in (pika.BasicProperties.FLAG_CONTENT_TYPE, pika.BasicProperties.FLAG_CONTENT_ENCODING):
        if flags & flag:
            table += 1 + encoded[table]
    position = table + _LENGTH.size
    end = position + _LENGTH.unpack_from(encoded, table)[0]
    entries = bytearray()
    while position < end:
        value = position + 1 + encoded[position]
        code = encoded[value]
        if code in _LENGTH_PREFIXED:
            size = _LENGTH.size + _LENGTH.unpack_from(encoded, value + 1)[0]
        else:
            size = _FIXED_SIZES[code]
        entries += encoded[position:value]
        position = value + 1 + size
        entries += _decodable(encoded[value:position])
    return encoded[:table] + _LENGTH.pack(len(entries)) + entries + encoded[end:]


def _decodable(field: bytes) -> bytes:
    # Within a table, because the headers' own counts towards pika's limit on nesting.
    entry = b"\x01h" + field
    try:
        pika.data.decode_table(_LENGTH.pack(len(entry)) + entry, 0)
    except Exception:  # noqa: BLE001 - pika raises whatever its conversions raise
        return b"x" + _LENGTH.pack(len(field)) + field
    return field


def can_be_written(headers: Mapping[str, object]) -> bool:
    """
    Return whether these headers fit into one frame, with a safety margin.

    Received headers may be too large to re-publish: a frame holds 128 KiB, and a sender may have filled it.
    One more byte makes the broker close the connection, with everything in flight on it.
    """
    try:
        encoded: list[bytes] = pika.BasicProperties(headers=dict(headers)).encode()
    except Exception:  # noqa: BLE001 - pika raises whatever its struct formats raise
        return False
    return sum(map(len, encoded)) <= MAX_HEADER_BYTES


def parse_broker_url(broker_url: str) -> pika.URLParameters:
    """
    Parse the broker's URL and load its certificate authorities, without connecting.

    The settings cannot check this: processes that use no broker need not have its `cacertfile`.

    Raises:
        BadBrokerUrl: the URL or its `cacertfile` is unusable.
    """
    url, ca_file = split_ca_file(broker_url)
    parts = urlsplit(url)
    if parts.username is not None and parts.password is None:
        raise BadBrokerUrl("names a user but no password (example: amqps://USER:PASSWORD@host/holdfast)")
    try:
        parameters = pika.URLParameters(url)
    except Exception:  # noqa: BLE001 - pika evaluates some values as Python literals, and quotes them
        names = ", ".join(parse_qs(parts.query))
        cause = f"has an unknown or invalid parameter among: {names}" if names else "is not an AMQP URL"
        raise BadBrokerUrl(cause) from None
    if parameters.ssl_options is not None:
        try:
            parameters.ssl_options = pika.SSLOptions(verifying_context(ca_file), parameters.host)
        except OSError as error:
            raise BadBrokerUrl(f"cannot load {CA_FILE_PARAMETER} {ca_file}: {error.strerror}") from error
    return parameters


def connection_parameters(broker_url: str, *, name: str) -> pika.URLParameters:
    """
    Parameters for one connection.

    The name is what an operator sees in the broker's list of connections. An `amqps` URL is verified against
    the system's certificate authorities, or those in the file that its parameter `cacertfile` names, and for
    the host that the URL names; there is no way to leave that out.

    Raises:
        BadBrokerUrl: a URL that can't be used, or a `cacertfile` that can't be read.
    """
    # pika logs a dozen errors per lost connection; Holdfast logs one line per state change.
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    decode_properties_as(GuardedProperties)
    parameters = parse_broker_url(broker_url)
    parameters.heartbeat = HEARTBEAT_SECONDS
    parameters.socket_timeout = SOCKET_TIMEOUT_SECONDS
    parameters.stack_timeout = SOCKET_TIMEOUT_SECONDS * 2
    # Holdfast does its own reconnecting: pika's retries would block a thread that has to stop.
    parameters.connection_attempts = 1
    parameters.blocked_connection_timeout = None
    parameters.client_properties = {"connection_name": f"holdfast {name} on {socket.gethostname()}"}
    return parameters


def connect(
    broker_url: str,
    *,
    name: str,
    blocked_seconds: float | None = None,
    answer_seconds: float = ANSWER_SECONDS,
) -> BrokerConnection:
    """Open a connection, which fails if the broker blocks its publishing for `blocked_seconds`."""
    parameters = connection_parameters(broker_url, name=name)
    parameters.blocked_connection_timeout = blocked_seconds
    return BrokerConnection(parameters, answer_seconds=answer_seconds)
