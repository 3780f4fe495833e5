"""A seller's phone. With SELLER_SCREENSHOTS set to a folder, `check` also saves each screen there."""

import os
import re
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path

from playwright.sync_api import expect

from holdfast.sellers.app import read_catalogues
from tests.console.browser import AXE, VIOLATIONS

CATALOGUES = read_catalogues()
SCREENSHOTS = os.environ.get("SELLER_SCREENSHOTS")
PHONE = {"width": 390, "height": 844}
NARROW = {"width": 320, "height": 640}
# The colours do not depend on the language, so one language is checked in both schemes.
SCHEMES = {"en": ("dark", "light"), "de": ("light",), "zh": ("dark",)}
# WebCrypto as in Safari before 17 and Chromium before 133.
WITHOUT_X25519 = """
    for (const method of ["generateKey", "importKey", "deriveBits"]) {
        const native = SubtleCrypto.prototype[method];
        SubtleCrypto.prototype[method] = function (...given) {
            if (!given.some(one => (one?.name ?? one) === "X25519")) return native.apply(this, given);
            return Promise.reject(new DOMException("Unrecognized name", "NotSupportedError"));
        };
    }
"""
# A person takes seconds to dismiss a prompt, but the virtual authenticator fails at once.
SLOW_TO_DISMISS = """
    for (const method of ["create", "get"]) {
        const native = CredentialsContainer.prototype[method];
        CredentialsContainer.prototype[method] = function (options) {
            return native.call(this, options).catch((error) => {
                const now = performance.now.bind(performance);
                performance.now = () => now() + 3_000;
                throw error;
            });
        };
    }
"""


class Authenticator:
    """Chromium's virtual authenticator: a phone's own, or with `transport` "usb" another device."""

    def __init__(self, phone, transport="internal", passkeys=()):
        self._session = phone.devtools
        self._session.send("WebAuthn.enable")
        abilities = dict.fromkeys(("hasResidentKey", "hasUserVerification", "isUserVerified"), True)
        options = {"protocol": "ctap2", "transport": transport, **abilities}
        self._id = self._session.send("WebAuthn.addVirtualAuthenticator", {"options": options})
        for passkey in passkeys:
            self._send("addCredential", credential=passkey)

    def _send(self, method, **parameters):
        return self._session.send(f"WebAuthn.{method}", self._id | parameters)

    @property
    def passkeys(self):
        return self._send("getCredentials")["credentials"]

    @contextmanager
    def refusing(self):
        """Fail prompts with the error that a cancelled one gives."""
        self._send("setUserVerified", isUserVerified=False)
        yield
        self._send("setUserVerified", isUserVerified=True)

    def remove(self):
        self._send("removeVirtualAuthenticator")


class Phone:
    """A tab on the seller page, driven by the texts of one translation catalogue."""

    def __init__(self, open_tab, url, token, language="en", *, has_x25519=True, **options):
        self.language = language
        self.requests = []
        self.errors = []
        options = {"timezone_id": "Europe/Berlin", "locale": "en-US", **options}
        options["device_scale_factor"] = 2 if SCREENSHOTS else 1
        self.tab = open_tab(url, path=None, viewport=PHONE, has_touch=True, **options)
        self.tab.on("request", lambda request: self.requests.append(request))  # noqa: PLW0108 - takes no built-in
        self.tab.on("pageerror", lambda error: self.errors.append(error.stack))
        self.tab.add_init_script(SLOW_TO_DISMISS)
        if not has_x25519:
            self.tab.add_init_script(WITHOUT_X25519)
        self.tab.goto(f"/#{token}")

    @cached_property
    def devtools(self):
        return self.tab.context.new_cdp_session(self.tab)

    @property
    def sent(self):
        return [request.post_data_json for request in self.requests if request.method == "POST"]

    def text_pattern(self, key):
        """Return a pattern for a catalogue's text, whatever is filled in."""
        parts = re.split(r"\{\w+\}", CATALOGUES[self.language][key])
        return re.compile(f"^{'.+'.join(map(re.escape, parts))}$")

    def sees(self, key):
        expect(self.tab.locator("main").get_by_text(self.text_pattern(key)).first).to_be_visible()

    def control(self, key, role="button"):
        return self.tab.get_by_role(role, name=self.text_pattern(key)).first

    def follow(self, key):
        self.control(key, "link").click()

    def field(self, key):
        return self.tab.get_by_label(self.text_pattern(key))

    def enter_iban(self, holder, iban):
        """Fill in the first step of the account form, and continue."""
        self.field("account.holder").fill(holder)
        self.tab.get_by_role("textbox", name="IBAN").fill(iban)
        self.control("common.continue").click()

    def submit(self, key, password):
        self.field("password.label").fill(password)
        self.control(key).click()

    def choose_password(self, password):
        self.field("password.new").fill(password)
        self.field("password.again").fill(password)

    def open(self, path, title):
        """Go to a screen by its address, and wait until it has replaced the one before."""
        self.tab.evaluate("document.querySelector('main').dataset.old = ''")
        self.tab.evaluate("path => { location.hash = path }", path)
        expect(self.tab.locator("main:not([data-old]) h1")).to_have_text(self.text_pattern(title))

    def check(self, name):
        """Check the screen with axe-core, and that it fits the narrowest phones."""
        tab = self.tab
        if not tab.evaluate("'axe' in window"):
            tab.evaluate(AXE.read_text())
        self.save(name)
        for scheme in SCHEMES[self.language]:
            tab.emulate_media(color_scheme=scheme)
            violations = tab.evaluate(VIOLATIONS)
            assert violations == [], (name, scheme, violations)
        assert not re.search(r"undefined|null|NaN|false|[{}]", tab.locator("body").inner_text()), name
        tab.set_viewport_size(NARROW)
        assert tab.evaluate("document.documentElement.scrollWidth") <= NARROW["width"], name
        tab.set_viewport_size(PHONE)
        assert self.errors == []

    def save(self, name):
        if SCREENSHOTS:
            # As high as the screen, so that the menu is at its end.
            height = max(PHONE["height"], self.tab.evaluate("document.documentElement.scrollHeight"))
            self.tab.set_viewport_size(PHONE | {"height": height})
            for scheme in SCHEMES[self.language]:
                self.tab.emulate_media(color_scheme=scheme)
                self.tab.screenshot(
                    path=Path(SCREENSHOTS) / f"{self.language}-{scheme}-{name}.png", caret="initial"
                )
            self.tab.set_viewport_size(PHONE)
