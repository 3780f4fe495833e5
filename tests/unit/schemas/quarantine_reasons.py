"""Find the reason for which a message would be quarantined."""

import pytest

from schemas.envelope import SINGLE_CONTENT_TYPE, MalformedMessage, parse_message
from schemas.reasons import QuarantineReason


def reason_of(body: bytes, content_type: str | None = SINGLE_CONTENT_TYPE) -> QuarantineReason:
    with pytest.raises(MalformedMessage) as caught:
        parse_message(body, content_type)
    assert caught.value.detail.isprintable()
    assert len(caught.value.detail) < 300
    return caught.value.reason
