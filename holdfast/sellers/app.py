"""The page's routes, its security headers, and its error responses."""

import json
import time
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Final

import structlog
from jinja2 import Environment, PackageLoader, StrictUndefined
from sqlalchemy.exc import DataError, SQLAlchemyError
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from holdfast.gateway.problems import Problem, invalid, unavailable
from holdfast.sellers import views
from holdfast.sellers.endpoints import SellerPage
from holdfast.web_protection import ISOLATING_HEADERS, Exposure, Protection, Site
from infra.observability.metrics import SELLER_PAGE_REQUEST_SECONDS, SELLER_PAGE_REQUESTS, begin_at_zero
from schemas.countries import COUNTRIES
from workers.query.paging import BadCursor
from workers.runtime.failures import describe_failure

log = structlog.get_logger(__name__)

Endpoint = Callable[[Request], Awaitable[Response]]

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
    "/api/holds": views.show_holds,
    "/api/payouts": views.show_payouts,
    "/api/payout": views.show_payout,
    "/api/statement": views.show_statement,
    "/api/statement.csv": views.download_statement,
}
_REQUESTS_PATH: Final = "/api/requests"
begin_at_zero(SELLER_PAGE_REQUESTS, [*VIEWS, _REQUESTS_PATH], ("200", "500", "503"))


def read_catalogues() -> dict[str, dict[str, str]]:
    """Return the page's wording by language, English first."""
    files = sorted((STATIC / "locales").glob("*.json"), key=lambda file: (file.stem != "en", file.stem))
    return {file.stem: json.loads(file.read_bytes()) for file in files}


def create_app(page: SellerPage, exposure: Exposure) -> ASGIApp:
    templates = Environment(loader=PackageLoader(__package__), autoescape=True, undefined=StrictUndefined)
    document = templates.get_template("index.html").render(
        catalogues=read_catalogues(),
        countries=sorted(COUNTRIES),
        modules=sorted(file.relative_to(STATIC).as_posix() for file in STATIC.rglob("*.js")),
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
    async def handle(request: Request) -> Response:
        began = time.monotonic()
        response = await _respond(path, endpoint, request)
        SELLER_PAGE_REQUESTS.labels(path, response.status_code).inc()
        SELLER_PAGE_REQUEST_SECONDS.observe(time.monotonic() - began)
        return response

    return Route(path, handle, methods=[method])


async def _respond(path: str, endpoint: Endpoint, request: Request) -> Response:
    """Run an endpoint. Logs name only the route, because a header holds the link's token."""
    try:
        return await endpoint(request)
    except Problem as problem:
        return problem.response()
    except ClientDisconnect:
        return invalid("the body is incomplete").response()
    except (BadCursor, DataError):
        return invalid("a parameter is not valid").response()
    except (SQLAlchemyError, TimeoutError) as error:
        log.warning("sellers_database_unavailable", route=path, because=describe_failure(error))
        return unavailable("the database is unavailable").response()
    except Exception:
        log.exception("sellers_request_failed", route=path)
        detail = "the request failed, and Holdfast's log has the cause"
        return Problem(HTTPStatus.INTERNAL_SERVER_ERROR, detail).response()
