"""The page's texts, amounts and times in one language."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from markupsafe import Markup, escape

from banks.amounts import decimal_text

_THOUSANDS: Final = re.compile(r"(?<=\d)(?=(\d{3})+$)")
_LANGUAGE: Final = re.compile(r"(?:^|,)\s*([a-z]+)")


@dataclass(frozen=True, slots=True)
class Wording:
    catalogue: Mapping[str, str]

    def text(self, key: str, **values: object) -> Markup:
        """Return a text with each `{name}` filled in, and escaped unless it is markup."""
        return escape(self.catalogue[key]).format(**values)

    def plain_amount(self, amount_minor: int, currency: str) -> str:
        """Return an amount as one types it into a bank's form."""
        return decimal_text(amount_minor, currency).replace(".", self.catalogue["format.decimal"])

    def money(self, amount_minor: int, currency: str) -> str:
        whole, mark, fraction = self.plain_amount(amount_minor, currency).partition(
            self.catalogue["format.decimal"]
        )
        grouped = _THOUSANDS.sub(self.catalogue["format.thousands"], whole)
        return f"{grouped}{mark}{fraction}\N{NO-BREAK SPACE}{currency}"

    def moment(self, at: datetime) -> Markup:
        """Return a `time` element. Seconds are cut off, never rounded up, since it is a deadline."""
        utc = at.astimezone(UTC)
        shown = utc.strftime(self.catalogue["format.moment"])
        return Markup('<time datetime="{}">{}</time>').format(utc.strftime("%Y-%m-%dT%H:%MZ"), shown)


WORDINGS: Final = {
    file.stem: Wording(json.loads(file.read_bytes()))
    for file in (Path(__file__).parent / "locales").glob("*.json")
}


def choose_wording(locale: str | None, accept_language: str) -> Wording:
    """Use the link's locale; without one, the browser's first language that has a catalogue; else English."""
    languages = _LANGUAGE.findall((locale or accept_language).lower())
    return next((WORDINGS[language] for language in languages if language in WORDINGS), WORDINGS["en"])
