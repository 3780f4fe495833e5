"""The console's routes."""

from http import HTTPStatus

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from holdfast.console.pages import actions, login
from holdfast.console.protection import SITE
from holdfast.console.web import Call, Console, PageError, show_error
from holdfast.office.bank import pages as bank
from holdfast.office.bank import taking_pages as taking
from holdfast.office.books import pages as reports
from holdfast.office.history import pages as records
from holdfast.office.history import search_pages as search
from holdfast.office.overview import list_pages as lists
from holdfast.office.overview import pages as overview
from holdfast.office.repair.quarantine import pages as quarantine
from holdfast.office.sellers import name_pages as names
from holdfast.office.sellers import pages as seller
from holdfast.office.shops import pages as shops
from holdfast.office.staff import activity_pages as activity
from holdfast.office.staff import proposal_pages as approvals
from holdfast.office.suspense import pages as suspense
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
