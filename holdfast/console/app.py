"""The console's routes."""

from http import HTTPStatus

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from holdfast.console.pages import (
    actions,
    activity,
    approvals,
    bank,
    lists,
    login,
    names,
    overview,
    quarantine,
    records,
    reports,
    search,
    seller,
    shops,
    suspense,
    taking,
)
from holdfast.console.protection import SITE
from holdfast.console.web import Call, Console, PageError, show_error
from holdfast.web_protection import Protection

ROUTES: list[BaseRoute] = [
    route
    for module in (login, overview, search, approvals, seller, suspense, bank, quarantine, activity, actions)
    for route in module.ROUTES
]
ROUTES += [*lists.ROUTES, *shops.ROUTES, *reports.ROUTES, *records.ROUTES, *names.ROUTES, *taking.ROUTES]


def create_app(console: Console) -> ASGIApp:
    def show(request: Request, error: Exception) -> Response:
        problem = PageError(
            "Something went wrong. The console's log has the cause. If you sent a form, look at Activity"
            " before you send it again.",
            HTTPStatus.INTERNAL_SERVER_ERROR,
        )
        if isinstance(error, HTTPException):
            problem = PageError(
                "There is no such page. Start again from the overview.", HTTPStatus(error.status_code)
            )
        return show_error(Call(console, request, {}, {}), problem)

    app = Starlette(
        routes=[*ROUTES, Mount("/static", StaticFiles(packages=[("holdfast.console", "static")]))],
        exception_handlers={HTTPException: show, Exception: show},
    )
    app.router.redirect_slashes = False
    app.state.console = console
    return Protection(app, console.exposure, SITE)
