"""
Recorded messages with their validation results, rechecked under every Python interpreter.

`python tests/unit/schemas/recorded_verdicts.py` (with the checkout and this folder on PYTHONPATH) writes the
corpus anew; a difference in a line that was there before is a change of the contract.
"""

import json
from collections.abc import Iterator
from pathlib import Path

from schemas.envelope import BATCH_CONTENT_TYPE, SINGLE_CONTENT_TYPE, MalformedMessage, parse_message
from schemas.inbound import InvalidData, validate_data
from tests.unit.schemas.schema_examples import VALID_DATA, an_event, as_json, valid_data, with_value

CORPUS = Path(__file__).parent / "recorded_verdicts.jsonl"

_TIMES = (
    "2026-11-23T08:00:00Z", "2026-11-23t08:00:00z", "2026-11-23T23:59:59.999999999+14:00",
    "2024-02-29T00:00:00-00:00", "2026-11-23T24:00:00Z", "2026-11-23T24:00:00.000+01:00",
    "2026-11-23T23:59:60Z", "2026-11-23T23:60:00Z", "2026-11-23T25:00:00Z", "2026-02-29T08:00:00Z",
    "2026-11-31T08:00:00Z", "2026-00-10T08:00:00Z", "0001-01-01T00:00:00+01:00", "9999-12-31T23:59:59-01:00",
    "2026-11-23T08:00:00,5Z", "2026-11-23T08Z", "2026-W48-1T08:00:00Z", "2026-11-23T08:00:00+24:00",
    "2026-11-23T08:00:00+23:59", "2026-11-23T08:00:00+01:00:30", "2026-11-23T08:00:00", "2026-11-23",
)  # fmt: skip
_AMOUNTS = (
    "1",
    "1.0",
    "1e2",
    "-0",
    "0",
    "1000000000000000",
    "1000000000000001",
    "1" * 400,
    "1" * 5_000,
    "01",
)
_LINES = (
    "a b",
    "a\u0085b",
    "a\u2028b",
    "a\u2029b",
    "a\u200bb",
    "a\ud800b",
    "\x7f",
    "\U0001e5ee",
    "\u0897",
    "é",
)
_REFERENCES = ("RF18 5390", "x" * 35, "x" * 36, "ü", "", " ")
_BODIES = (
    b"", b"{}", b"[]", b"[{}]", b"null", b"\xff", b"\xef\xbb\xbf{}", b'{"a":1,}', b'{"a":NaN}',
    b"[" * 40 + b"]" * 40,
    b"[" * 20_000, b'{"a":"\\ud800"}', b"{'a':1}", b'{"a":\x0b1}', b'{"a": 1}x',
)  # fmt: skip


def messages() -> Iterator[tuple[str, bytes]]:
    """Yield content type and body of every message of the corpus."""
    for type_ in VALID_DATA:
        yield SINGLE_CONTENT_TYPE, as_json(an_event(type_))
        yield BATCH_CONTENT_TYPE, as_json([an_event(type_), an_event(type_, id="e-2")])
    for time in _TIMES:
        yield SINGLE_CONTENT_TYPE, as_json(an_event(time=time))
        yield (
            SINGLE_CONTENT_TYPE,
            as_json(an_event(data=with_value(valid_data("order.paid"), "paid_at", time))),
        )
    for amount in _AMOUNTS:
        yield (
            SINGLE_CONTENT_TYPE,
            as_json(an_event("bank.credited")).replace(b'"amount": 12000', f'"amount": {amount}'.encode()),
        )
    for line in _LINES:
        data = with_value(valid_data("dispute.opened"), "reason", line)
        yield SINGLE_CONTENT_TYPE, as_json(an_event("dispute.opened", data=data))
    for reference in _REFERENCES:
        data = with_value(valid_data("order.paid"), "bank_reference", reference)
        yield SINGLE_CONTENT_TYPE, as_json(an_event(data=data))
    for body in _BODIES:
        yield SINGLE_CONTENT_TYPE, body
        yield BATCH_CONTENT_TYPE, body


def verdicts(content_type: str, body: bytes) -> list[str]:
    """Return the validation result of each event in a message, without library-specific error text."""
    try:
        envelopes = parse_message(body, content_type)
    except MalformedMessage as error:
        return [f"quarantined: {error.reason.value}"]
    checked = [validate_data(envelope.type, envelope.data) for envelope in envelopes]
    return [
        f"invalid: {outcome.detail.partition(': ')[0]}"
        if isinstance(outcome, InvalidData)
        else f"taken: {outcome.content_hash().hex()}"
        for outcome in checked
    ]


def record() -> str:
    """Return the corpus, one message a line."""
    lines = (
        {
            "content_type": content_type,
            "body": body.decode("latin-1"),
            "verdicts": verdicts(content_type, body),
        }
        for content_type, body in messages()
    )
    return "".join(json.dumps(line) + "\n" for line in lines)


if __name__ == "__main__":
    CORPUS.write_text(record(), encoding="ascii")
