"""Drives Chromium and checks screens. With CONSOLE_SCREENSHOTS set to a folder, it also saves them there."""

import os
import shutil
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

AXE = Path(__file__).parents[2] / ".local" / "axe" / "node_modules" / "axe-core" / "axe.min.js"
SIZES = {"desktop": {"width": 1280, "height": 800}, "phone": {"width": 390, "height": 844}}
# Chromium otherwise contacts its maker's servers.
OFFLINE = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
)
VIOLATIONS = """async () => (await axe.run({resultTypes: ["violations"]})).violations.map(
    one => `${one.id}: ${one.nodes.map(node => node.html).slice(0, 3)}`)"""

expect.set_options(timeout=30_000)


@contextmanager
def chromium():
    """Yield a function that opens a site in a browser profile of its own."""
    program = shutil.which("chromium")
    assert program, "chromium is not on PATH: run `make test-console`"
    complaints = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=[*OFFLINE, "--disable-gpu"])

        def open_tab(url, path="/", viewport=SIZES["desktop"], also_at=(), **options):
            own = (url, *also_at, "blob:")
            tab = browser.new_context(base_url=url, viewport=viewport, **options).new_page()
            tab.on(
                "console",
                lambda line: "Content Security Policy" in line.text and complaints.append(line.text),
            )
            tab.on("request", lambda request: request.url.startswith(own) or complaints.append(request.url))
            if path is not None:
                tab.goto(path)
            return tab

        yield open_tab
        browser.close()
    assert complaints == []


def log_in(tab, who):
    """Log in by keyboard alone."""
    expect(tab.get_by_label("Login")).to_be_focused()
    tab.keyboard.type(who.login)
    tab.keyboard.press("Tab")
    tab.keyboard.type(who.password)
    tab.keyboard.press("Enter")
    expect(tab.get_by_role("heading", name="Overview")).to_be_visible()
    return tab


def inspect(tab, name):
    """Check the current screen: light on a desktop and dark on a phone."""
    tab.wait_for_load_state()
    tab.evaluate(AXE.read_text())
    folder = os.environ.get("CONSOLE_SCREENSHOTS")
    for size, scheme in (("phone", "dark"), ("desktop", "light")):
        tab.set_viewport_size(SIZES[size])
        tab.emulate_media(color_scheme=scheme)
        tab.evaluate("document.getAnimations().forEach(one => one.finish())")
        if folder:
            tab.screenshot(path=Path(folder) / f"{name}-{size}-{scheme}.png", full_page=True, caret="initial")
        assert tab.evaluate(VIOLATIONS) == [], (name, size, scheme)
        assert tab.evaluate("document.documentElement.scrollWidth") <= SIZES[size]["width"], (name, size)


def search(tab, wanted):
    tab.get_by_role("searchbox").fill(wanted)
    tab.keyboard.press("Enter")
