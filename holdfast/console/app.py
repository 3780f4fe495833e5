"""The console's routes."""

from http import HTTPStatus
from pkgutil import resolve_name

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
from holdfast.index import read_index
from holdfast.web_protection import Protection

ROUTES: list[BaseRoute] = [*login.ROUTES, *actions.ROUTES]
ROUTES += [route for target in read_index()["pages"] for route in resolve_name(target)]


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
