"""A form that is sent twice is executed once, and one that comes too late is never dropped in silence."""

import html
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from holdfast.console import sessions
from tests.integration.holdfast.console.office import Browser, Clock, text_of, value_of

CLAWBACK = "/actions/clawback?shop=lantern&seller=s-1"
FREEZE = "/actions/freeze?shop=lantern&seller=s-3"


def double_click(browser, path, **form):
    """Send a form twice at once, and follow only the second answer, as a browser does."""
    with ThreadPoolExecutor(2) as pool:
        data = {"csrf": browser.csrf} | form
        clicks = [pool.submit(browser.post, path, data=data, follow_redirects=False) for _ in range(2)]
        first, second = (click.result() for click in clicks)
    assert second.status_code == first.status_code
    return browser.get(second.headers["location"]) if second.is_redirect else second


def count_clawbacks(office, why):
    return office.harness.value("SELECT count(*) FROM claims WHERE reason = :why", why=why)


def test_double_click_on_a_confirmation_shows_its_result(office, ada):
    token = value_of(ada.submit(CLAWBACK, amount="1", currency="EUR", why="twice"), "token")
    page = double_click(ada, "/confirm", token=token)
    assert 'class="note good" role="status">Done: clawed back 1.00 EUR' in page.text

    later = ada.submit("/confirm", token=token)
    assert "You had already sent this, so it was not repeated. Done: clawed back 1.00 EUR" in text_of(later)
    assert count_clawbacks(office, "twice") == 1


def test_double_click_on_a_refused_confirmation_shows_the_refusal(ada):
    review = ada.submit("/actions/pause?shop=nowhere", why="x")
    assert "holdfast shop create" in text_of(double_click(ada, "/confirm", token=value_of(review, "token")))


@pytest.mark.parametrize(
    ("decision", "notice"), [("approve", "approved and executed"), ("reject", "rejected")]
)
def test_double_click_on_a_decision_shows_its_result(office, sam, ben, decision, notice):
    number = sam.run(CLAWBACK, amount="1", currency="EUR", why=decision).url.params["id"]
    shown = ben.get(f"/proposal?id={number}")
    form = {name: value_of(shown, name) for name in ("digest", "token")}
    page = double_click(ben, f"/proposal/{decision}?id={number}", password=office.ben.password, **form)
    assert f"Proposal {number} is {notice}." in text_of(page)
    assert count_clawbacks(office, decision) == (1 if decision == "approve" else 0)


def test_freeze_that_is_confirmed_after_the_session_says_so_and_returns_to_its_form(office):
    clock = Clock()
    with office.another_console(clock) as url, Browser(url) as ada:
        ada.log_in(office.ada.login, office.ada.password)
        review = ada.submit(FREEZE, reason="review", why="a theft")
        clock.now += sessions.IDLE_SECONDS
        login = ada.submit("/confirm", **{name: value_of(review, name) for name in ("token", "back")})
        assert "Your session had ended, so what you just sent was not executed." in text_of(login)

        target = html.unescape(re.search(r'action="([^"]*)"', login.text)[1])
        form = ada.log_in(office.ada.login, office.ada.password, target)
        assert form.url.raw_path.decode() == FREEZE
        assert "your last form was not executed" in text_of(form)
        assert office.harness.value("SELECT count(*) FROM seller_freezes") == 0

        clock.now += sessions.IDLE_SECONDS
        assert "not executed" not in text_of(ada.submit("/logout"))
