import struct

import pika
import pytest

from infra.rabbitmq.amqp import UNDECODABLE_PROPERTIES_HEADER, GuardedProperties, can_be_written
from infra.rabbitmq.messages import foreign_headers


def _with_header(field: bytes) -> bytes:
    """Encoded properties with one header `h` holding a raw AMQP field."""
    entry = b"\x01h" + field
    return struct.pack(">H", pika.BasicProperties.FLAG_HEADERS) + struct.pack(">I", len(entry)) + entry


def _nested(depth: int) -> bytes:
    field = b"V"
    for _ in range(depth):
        entry = b"\x01h" + field
        field = b"F" + struct.pack(">I", len(entry)) + entry
    return field


@pytest.mark.parametrize(
    "field",
    [
        pytest.param(b"T" + struct.pack(">Q", 2**62), id="time in the far future"),
        pytest.param(b"d" + struct.pack(">d", float("nan")), id="not a number"),
        pytest.param(b"f" + struct.pack(">f", float("inf")), id="infinity"),
        pytest.param(b"T" + struct.pack(">Q", 1_798_270_000_000), id="a timestamp in milliseconds"),
    ],
)
def test_header_with_an_odd_number_is_decoded_and_can_be_published_again(field: bytes) -> None:
    headers = GuardedProperties().decode(_with_header(field)).headers
    assert [*headers] == ["h"]
    assert can_be_written(foreign_headers(headers))


@pytest.mark.parametrize("field", [_nested(33), _nested(2000)], ids=["33 deep", "2,000 deep"])
def test_an_undecodable_header_leaves_the_other_properties_intact(field: bytes) -> None:
    """
    Unmodified pika raises an exception on such a header and closes the connection. The redelivered
    message would then close every new connection too.
    """
    headers = {"webhook-id": "e-1", "n": 2**40, "h": field, "list": [True, None], "x-stream-offset": 7}
    sent = pika.BasicProperties(
        content_type="c", content_encoding="e", headers=headers, message_id="m", user_id="shop.acme"
    )
    encoded = b"".join(sent.encode()).replace(b"x" + struct.pack(">I", len(field)) + field, field)
    # The flags and two short strings come before the table's length.
    [length] = struct.unpack_from(">I", encoded, 6)
    encoded = encoded[:6] + struct.pack(">I", length - 5) + encoded[10:]
    with pytest.raises(pika.exceptions.InvalidFrameError):
        pika.BasicProperties().decode(encoded)
    assert vars(GuardedProperties().decode(encoded)) == vars(sent)


def test_malformed_header_table_is_kept_as_raw_bytes() -> None:
    encoded = _with_header(b"?")
    assert GuardedProperties().decode(encoded).headers == {UNDECODABLE_PROPERTIES_HEADER: encoded}


def test_valid_properties_are_decoded_unchanged() -> None:
    encoded = b"".join(pika.BasicProperties(type="t", headers={"a": 1, "b": ["c"]}).encode())
    decoded = GuardedProperties().decode(encoded)
    assert (decoded.type, decoded.headers) == ("t", {"a": 1, "b": ["c"]})
