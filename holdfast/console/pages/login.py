"""Logging in and out."""

import re
import secrets
from http import HTTPStatus
from typing import Final

from starlette.responses import Response

from holdfast.console.sessions import LoginRefused, require_own_login
from holdfast.console.web import Call, Visit, page, public_page, redirect

# A path on this host. Browsers read `//` and `/\` as the start of another host.
_LOCAL_PATH: Final = re.compile(r"/[a-z][!-~]*")


def show_login(call: Call, refusal: LoginRefused | None = None) -> Response:
    token = call.cookie("login") or secrets.token_urlsafe()
    response = call.render(
        "login",
        refusal.status if refusal else HTTPStatus.OK,
        csrf=token,
        problem=str(refusal or ""),
        login=call.bound_login() or call.form.get("login", ""),
        next=call.query.get("next"),
        dropped=call.query.get("dropped"),
    )
    call.console.set_cookie(response, "login", token)
    return response


def log_in(call: Call) -> Response:
    call.require_token(call.cookie("login"))
    login = call.form.get("login", "").strip()
    password = call.form.get("password", "")
    try:
        require_own_login(login, call.bound_login())
        session = call.console.sessions.begin(login, password, call.address)
    except LoginRefused as refusal:
        return show_login(call, refusal)
    if call.query.get("dropped"):
        session.notify("Your session had ended, so your last form was not executed.", is_warning=True)
    wanted = call.query.get("next", "")
    response = redirect(wanted if _LOCAL_PATH.fullmatch(wanted) else "/")
    call.console.set_cookie(response, "session", session.token)
    return response


def log_out(visit: Visit) -> Response:
    visit.console.sessions.end(visit.session)
    response = redirect("/login")
    visit.console.set_cookie(response, "session", None)
    return response


ROUTES: Final = (
    public_page("/login", show_login),
    public_page("/login", log_in, "POST"),
    page("/logout", log_out, "POST"),
)
