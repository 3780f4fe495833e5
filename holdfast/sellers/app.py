"""The page's routes, its security headers, and its error responses."""

import json
from functools import partial
from pathlib import Path
from typing import Final

from jinja2 import Environment, PackageLoader, StrictUndefined
from sqlalchemy.exc import DataError
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from holdfast.gateway.problems import invalid
from holdfast.gateway.routing import Endpoint, RouteFactory
from holdfast.sellers import views
from holdfast.sellers.account_rules import show_account_rules
from holdfast.sellers.endpoints import SellerPage
from holdfast.sellers.notices import show_notices
from holdfast.web_protection import ISOLATING_HEADERS, Exposure, Protection, Site
from infra.observability.metrics import SELLER_PAGE_REQUEST_SECONDS, SELLER_PAGE_REQUESTS, begin_at_zero
from schemas.countries import COUNTRIES
from workers.query.listing.paging import BadCursor

STATIC: Final = Path(__file__).parent / "static"
# With `form-action 'none'` a browser submits no form, so only the script can send anything. Trusted Types
# forbid every way of turning text into markup.
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self';"
    " form-action 'none'; frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script';"
    " trusted-types 'none'"
)
SITE: Final = Site("sellers", "the seller page", {"Content-Security-Policy": _POLICY, **ISOLATING_HEADERS})
VIEWS: Final = {
    "/api/overview": views.show_overview,
    "/api/account-rules": show_account_rules,
    "/api/notices": show_notices,
    "/api/holds": views.show_holds,
    "/api/payouts": views.show_payouts,
    "/api/payout": views.show_payout,
    "/api/statement": views.show_statement,
    "/api/statement-totals": views.show_statement_totals,
    "/api/statement.csv": views.download_statement,
}
_REQUESTS_PATH: Final = "/api/requests"
begin_at_zero(SELLER_PAGE_REQUESTS, [*VIEWS, _REQUESTS_PATH], ("200", "500", "503"))
_ROUTES: Final = RouteFactory(
    requests=SELLER_PAGE_REQUESTS,
    seconds=SELLER_PAGE_REQUEST_SECONDS,
    unavailable_event="sellers_database_unavailable",
    failed_event="sellers_request_failed",
    failed_detail="the request failed, and Holdfast's log has the cause",
)


def read_catalogues() -> dict[str, dict[str, str]]:
    """Return the page's wording by language, English first."""
    files = sorted((STATIC / "locales").glob("*.json"), key=lambda file: (file.stem != "en", file.stem))
    return {file.stem: json.loads(file.read_bytes()) for file in files}


def list_scripts() -> list[Path]:
    """Return the page's own scripts. A vendored one is loaded only by a browser that needs it."""
    return sorted(file for file in STATIC.rglob("*.js") if file.parent.name != "vendor")


def create_app(page: SellerPage, exposure: Exposure) -> ASGIApp:
    templates = Environment(loader=PackageLoader(__package__), autoescape=True, undefined=StrictUndefined)
    document = templates.get_template("index.html").render(
        catalogues=read_catalogues(),
        countries=sorted(COUNTRIES),
        modules=[file.relative_to(STATIC).as_posix() for file in list_scripts()],
    )

    async def get_document(_request: Request) -> Response:
        return HTMLResponse(document)

    app = Starlette(
        routes=[
            _route("/", get_document, "GET"),
            *(_route(path, partial(page.get, view), "GET") for path, view in VIEWS.items()),
            _route(_REQUESTS_PATH, page.post_request, "POST"),
            Mount("/static", StaticFiles(directory=STATIC)),
        ]
    )
    app.router.redirect_slashes = False
    return Protection(app, exposure, SITE)


def _route(path: str, endpoint: Endpoint, method: str) -> Route:
    async def refusing_bad_parameters(request: Request) -> Response:
        try:
            return await endpoint(request)
        except BadCursor, DataError:
            return invalid("a parameter is not valid").response()

    return _ROUTES.route(path, refusing_bad_parameters, method)
