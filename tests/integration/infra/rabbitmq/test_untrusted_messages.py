"""No untrusted body, header or property stops a consumer."""

import hashlib
import json
import time
from datetime import UTC, datetime
from typing import Any

import pytest

from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Poison,
    Recorder,
    TryLater,
    WorkerHarness,
    depth,
    failing_for,
    read,
    send,
    wait_until,
)


class FarFuture(datetime):
    """Day 10^12 of January: pika writes such a time, and cannot read it again."""

    def utctimetuple(self) -> time.struct_time:
        return time.struct_time((2026, 1, 10**12, 0, 0, 0, 0, 1, 0))


DRAMATIQ_ENVELOPE = {
    "queue_name": "payout.bank",
    "actor_name": ["a", "list"],
    "args": [],
    "kwargs": {},
    "options": None,
    "message_id": "1",
    "message_timestamp": 1,
}


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"\xff\xfe\x00", id="not UTF-8"),
        pytest.param(b"[" * 100_000, id="nested"),
        pytest.param(json.dumps(DRAMATIQ_ENVELOPE).encode(), id="Dramatiq's envelope"),
        pytest.param(
            json.dumps(
                DRAMATIQ_ENVELOPE
                | {
                    "actor_name": "payment_intake",
                    "options": {"throws": "x", "max_retries": 0, "pipe_target": {}},
                }
            ).encode(),
            id="Dramatiq's options",
        ),
        pytest.param(
            json.dumps(DRAMATIQ_ENVELOPE | {"actor_name": "x", "options": {"eta": "soon"}}).encode(), id="eta"
        ),
        pytest.param(b"x" * (1 << 20), id="1 MiB"),
    ],
)
def test_any_external_payload_reaches_the_handler_only_as_bytes(url: str, body: bytes) -> None:
    recorder = Recorder()
    with WorkerHarness(url).on("payment.intake", recorder, external=True):
        send(url, "holdfast.inbound", "order.paid", body, b"next")
        wait_until(lambda: len(recorder.done) == 2)
    assert sorted(recorder.bodies) == sorted([body, b"next"])
    assert depth(url, "payment.intake") == 0


def test_oversized_body_reaches_the_handler_truncated_with_its_size_and_hash(url: str) -> None:
    bodies = [bytes([letter]) * size for letter, size in zip(b"ab", ((1 << 20) + 1, 3 << 20), strict=True)]
    recorder = Recorder()
    with WorkerHarness(url).on("payment.intake", recorder, external=True):
        send(url, "holdfast.inbound", "order.paid", *bodies, b"next")
        wait_until(lambda: len(recorder.done) == 3)
    assert sorted(recorder.bodies) == [
        *(
            body[:4096]
            + f"\n-- truncated: {len(body)} bytes, SHA-256 {hashlib.sha256(body).hexdigest()}".encode()
            for body in bodies
        ),
        b"next",
    ]


def test_external_cc_header_is_dropped_from_a_dead_letter(url: str) -> None:
    recorder = Recorder(failing_for(b"x", error=Poison))
    with WorkerHarness(url).on("payment.intake", recorder, external=True):
        # The sender may route copies by its own right; ours must not.
        send(url, "holdfast.inbound", "order.paid", b"x", headers={"BCC": ["nowhere"], "CC": ["escrow.hold"]})
        assert "CC" not in read(url, "payment.intake.XQ").headers
    assert depth(url, "escrow.hold") == 0


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize(
    "headers",
    [
        pytest.param({"h": "x" * 130_500}, id="a frame filled to the brim"),
        pytest.param({b"\xff": "x"}, id="a name that is not UTF-8"),
        pytest.param({"h": {"h": [{"h": None}]}, "t": datetime(9999, 12, 31, tzinfo=UTC)}, id="nested"),
    ],
)
@pytest.mark.parametrize("error", [Poison, TryLater])
def test_external_headers_do_not_block_retry_or_dead_lettering(
    url: str, headers: dict[Any, Any], error: type[Exception]
) -> None:
    """Our retry and dead-letter headers must not overflow the frame, which would close the connection."""
    recorder = Recorder(failing_for(b"x", error=error))
    with WorkerHarness(url, max_attempts=2).on("payment.intake", recorder, external=True):
        send(url, "holdfast.inbound", "order.paid", b"x", b"good", headers=headers)
        assert read(url, "payment.intake.XQ").body == b"x"
        wait_until(lambda: recorder.done)
    assert depth(url, "payment.intake") == 0


def test_properties_that_break_the_client_library_stop_no_consumer(url: str) -> None:
    """
    Unmodified pika raises in its read loop on a far-future timestamp, so one such message would
    crash every consumer that receives it.
    """
    recorder = Recorder()
    far_future = FarFuture(2026, 1, 1, tzinfo=UTC)
    with WorkerHarness(url).on("payment.intake", recorder, external=True):
        send(url, "holdfast.inbound", "order.paid", b"hostile", headers={"t": far_future})
        send(url, "holdfast.inbound", "order.paid", b"good")
        wait_until(lambda: len(recorder.done) == 2)
    assert sorted(recorder.bodies) == [b"good", b"hostile"]
