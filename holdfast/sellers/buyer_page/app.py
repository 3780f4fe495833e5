"""The route of the buyer's page, its security headers, and its error pages."""

from http import HTTPStatus
from pathlib import Path
from typing import Final

from jinja2 import Environment, PackageLoader, StrictUndefined
from sqlalchemy import Engine
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.routing import Mount
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Receive, Scope, Send

from holdfast.gateway.buyer_links import PAGE_PATH, parse_token
from holdfast.gateway.instructions import qr_svg
from holdfast.gateway.problems import Problem
from holdfast.gateway.routing import RouteFactory
from holdfast.sellers.buyer_page.reader import OrderReader
from holdfast.sellers.buyer_page.wording import choose_wording
from holdfast.web_protection import ISOLATING_HEADERS, Exposure, Protection, Site
from infra.observability.metrics import SELLER_PAGE_REQUEST_SECONDS, SELLER_PAGE_REQUESTS, begin_at_zero

_ROUTE: Final = PAGE_PATH + "{token:path}"
_STATIC_PATH: Final = "/static/buyer/"
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self';"
    " form-action 'none'; frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script';"
    " trusted-types 'none'"
)
_HEADERS: Final = {
    **ISOLATING_HEADERS,
    "Content-Security-Policy": _POLICY,
    # The address has the token, which even this site's proxy must not get in a header.
    "Referrer-Policy": "no-referrer",
    "X-Robots-Tag": "noindex, nofollow",
}
_SITE: Final = Site("sellers", "the buyer's page", _HEADERS)
_TEMPLATES: Final = Environment(
    loader=PackageLoader(__package__),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
    auto_reload=False,
)
begin_at_zero(SELLER_PAGE_REQUESTS, [_ROUTE], ("200", "500", "503"))


def add_buyer_page(seller_page: ASGIApp, engine: Engine, exposure: Exposure) -> ASGIApp:
    """Return an application that serves both pages, each with its own headers."""
    reader = OrderReader(engine)

    async def get_order(request: Request) -> Response:
        token = parse_token(request.path_params["token"])
        order = None if token is None else await reader.find(token)
        if token is None or order is None:
            raise Problem(HTTPStatus.NOT_FOUND, "the link is wrong, or its order is not booked yet")
        page = _render("order.html", request, order=order, problem_url=token.problem_url, qr_svg=qr_svg)
        return HTMLResponse(page)

    routes = RouteFactory(
        requests=SELLER_PAGE_REQUESTS,
        seconds=SELLER_PAGE_REQUEST_SECONDS,
        unavailable_event="sellers_database_unavailable",
        failed_event="sellers_request_failed",
        failed_detail="the request failed",
        show_problem=_show_problem,
    )
    static = StaticFiles(directory=Path(__file__).parent / "static")
    app = Starlette(routes=[routes.route(_ROUTE, get_order, "GET"), Mount(_STATIC_PATH, static)])
    buyer_page = Protection(app, exposure, _SITE)

    async def dispatch(scope: Scope, receive: Receive, send: Send) -> None:
        is_buyers = scope["path"].startswith((PAGE_PATH, _STATIC_PATH))
        await (buyer_page if is_buyers else seller_page)(scope, receive, send)

    return dispatch


def _show_problem(problem: Problem, request: Request) -> Response:
    cause = "unknown" if problem.status is HTTPStatus.NOT_FOUND else "unavailable"
    return HTMLResponse(_render("problem.html", request, cause=cause), problem.status, problem.headers)


def _render(template: str, request: Request, **values: object) -> str:
    wording = choose_wording(request.query_params.get("locale"), request.headers.get("accept-language", ""))
    return _TEMPLATES.get_template(template).render(values, wording=wording, t=wording.text)
