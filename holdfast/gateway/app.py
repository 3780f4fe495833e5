"""The API's routes, and what every request goes through: the proxy check, error responses and metrics."""

from collections.abc import Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final

from msgspec.json import encode
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from holdfast.gateway.endpoints import Gateway
from holdfast.gateway.openapi import openapi_document
from holdfast.gateway.problems import Problem
from holdfast.gateway.reads import READS
from holdfast.gateway.routes import (
    BUYER_LINK_PATH,
    EVENTS_PATH,
    JSON_TYPE,
    KEYS_PATH,
    LINKS_PATH,
    OPENAPI_PATH,
    POSTED,
    QUERIED,
)
from holdfast.gateway.routing import Endpoint, RouteFactory
from holdfast.web_server import Network, is_proxy
from infra.observability.metrics import API_REQUEST_SECONDS, API_REQUESTS, begin_at_zero

_STATUSES: Final = ("200", "202", "400", "401", "403", "413", "415", "422", "429", "500", "503")
begin_at_zero(
    API_REQUESTS, [*POSTED, *QUERIED, *READS, EVENTS_PATH, KEYS_PATH, LINKS_PATH, BUYER_LINK_PATH], _STATUSES
)
_route: Final = RouteFactory(
    requests=API_REQUESTS,
    seconds=API_REQUEST_SECONDS,
    unavailable_event="api_database_unavailable",
    failed_event="api_request_failed",
    failed_detail="the request failed, and Holdfast's log has the cause; it is safe to send it again",
).route


def create_app(gateway: Gateway, proxies: Sequence[Network], sandbox: Mapping[str, Endpoint]) -> ASGIApp:
    document = encode(openapi_document())

    async def get_document(_request: Request) -> Response:
        return Response(document, media_type=JSON_TYPE)

    async def events(request: Request) -> Response:
        return await (gateway.post_signed if request.method == "POST" else gateway.get_feed)(request)

    routes = [
        *(_route(path, partial(gateway.post_event, model), "POST") for path, model in POSTED.items()),
        *(_route(path, partial(gateway.get_answer, model), "GET") for path, model in QUERIED.items()),
        *(_route(path, partial(gateway.get_resource, route), "GET") for path, route in READS.items()),
        *(_route(path, endpoint, "POST") for path, endpoint in sandbox.items()),
        _route(EVENTS_PATH, events, "GET", "POST"),
        _route(LINKS_PATH, gateway.post_link, "POST"),
        _route(BUYER_LINK_PATH, gateway.get_buyer_link, "GET"),
        _route(KEYS_PATH, gateway.get_keys, "GET"),
        _route(OPENAPI_PATH, get_document, "GET"),
    ]
    app = Starlette(routes=routes, exception_handlers={HTTPException: _no_such_route})
    app.router.redirect_slashes = False

    async def through_proxy(scope: Scope, receive: Receive, send: Send) -> None:
        if is_proxy(scope["client"][0], proxies):
            await app(scope, receive, send)
        else:
            refusal = Problem(HTTPStatus.FORBIDDEN, "connect to the API through its proxy")
            await refusal.response()(scope, receive, send)

    return through_proxy if proxies else app


async def _no_such_route(_request: Request, error: Exception) -> Response:
    status, headers = (error.status_code, error.headers) if isinstance(error, HTTPException) else (500, None)
    detail = f"there is no such path and method; {OPENAPI_PATH} lists them"
    return Problem(HTTPStatus(status), detail, headers=headers).response()
