"""
`POST /v1/seller-links`: makes a link's token, sends only its hash, and returns the link's URL.

Nothing stores the token, so it is derived from the API key and the idempotency key. A repeated request then
gets the same URL from any `api` process, and only the holder of the API key can compute it.
"""

import hmac
import json
from collections.abc import Sequence
from datetime import datetime
from http import HTTPStatus

from pydantic import HttpUrl
from starlette.responses import Response

from holdfast.gateway.answers import EventProgress, Sent
from holdfast.gateway.problems import Problem, invalid
from holdfast.gateway.responses import json_response, replay_headers, respond
from holdfast.gateway.routes import IDEMPOTENCY_HEADER
from infra.crypto.bearer_keys import BearerKey
from infra.crypto.own_keys import encode_base64url
from schemas.fields import parse_rfc3339
from schemas.outgoing import SellerLinkCreated
from schemas.reasons import Reason
from schemas.seller_link_requested import link_id_of


def derive_token(bearer: BearerKey, event_id: str) -> str:
    message = f"seller link\n{bearer.shop_id}\n{event_id}".encode()
    return encode_base64url(hmac.digest(bearer.private.private_bytes_raw(), message, "sha256"))


def add_link_id(body: bytes, token: str) -> bytes:
    """Return the event's `data`. The body's text is kept, so that it is validated like any other event's."""
    body = body.strip()
    try:
        given = json.loads(body.decode())
    except ValueError, RecursionError:
        given = None
    if not isinstance(given, dict):
        raise invalid("the body must be a JSON object with seller_id and return_url")
    if "link_id" in given:
        raise invalid("link_id: leave it out; this route makes the token")
    return b'{"link_id":"%s"%s%s' % (link_id_of(token).encode(), b"," if given else b"", body[1:])


def respond_with_link(
    sent: Sequence[Sent],
    known: Sequence[EventProgress],
    progress: Sequence[EventProgress],
    *,
    page_url: HttpUrl,
    token: str,
    now: datetime,
) -> Response:
    """Respond with the link once it exists; otherwise as for any other event."""
    answers = progress[0].answers
    if not answers or answers[0].type != SellerLinkCreated.TYPE:
        return respond(sent, known, progress, is_batch=False)
    expires_at = json.loads(answers[0].data)["expires_at"]
    if parse_rfc3339(expires_at) <= now:
        raise Problem(
            HTTPStatus.UNPROCESSABLE_ENTITY,
            f"the link of this {IDEMPOTENCY_HEADER} expired at {expires_at}; ask again with a new one",
            reason=Reason.CONFLICTING_DUPLICATE,
        )
    link = {"url": f"{str(page_url).rstrip('/')}/#{token}", "expires_at": expires_at}
    return json_response(link, replay_headers(known, progress))
