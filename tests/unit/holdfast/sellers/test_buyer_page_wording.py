"""The buyer's page has every text in each of the seller page's languages, and formats amounts and times."""

import re
from datetime import datetime
from pathlib import Path

import pytest

from holdfast.sellers import buyer_page
from holdfast.sellers.app import read_catalogues
from holdfast.sellers.buyer_page.stages import Protection, RefundProgress, Stage
from holdfast.sellers.buyer_page.wording import WORDINGS, choose_wording

ENGLISH = WORDINGS["en"].catalogue


def placeholders(catalogue):
    return {key: sorted(re.findall(r"\{\w*\}", text)) for key, text in catalogue.items() if text}


@pytest.mark.parametrize("language", read_catalogues())
def test_each_language_of_the_seller_page_has_every_text(language):
    assert placeholders(WORDINGS[language].catalogue) == placeholders(ENGLISH)


def test_catalogue_has_exactly_the_texts_that_the_page_uses():
    folder = Path(buyer_page.__file__).parent
    sources = "".join(file.read_text() for file in [*folder.glob("templates/*"), folder / "wording.py"])
    named = re.findall(r"""(?:\bt\(|copyable\(|catalogue\[)["'](\w+\.\w+)["']""", sources)
    headlines = [*(f"stage.{stage}" for stage in Stage), "problem.unknown", "problem.unavailable"]
    assert ENGLISH.keys() == {
        *named,
        *headlines,
        *(f"{headline}_help" for headline in headlines),
        *(f"protection.{protection}" for protection in Protection),
        *(f"refund.{progress}" for progress in RefundProgress),
        *(f"unapplied.{place}" for place in ("in_suspense", "returning", "returned")),
    }


@pytest.mark.parametrize(
    ("locale", "accept_language", "language"),
    [
        ("de_CH", "zh-CN", "de"),
        ("fr", "de", "en"),
        (None, "fr-FR, fr;q=0.9, ZH-cn;q=0.8, en;q=0.5", "zh"),
        (None, "", "en"),
    ],
)
def test_links_locale_comes_before_the_browsers_languages(locale, accept_language, language):
    assert choose_wording(locale, accept_language) is WORDINGS[language]


@pytest.mark.parametrize(
    ("language", "currency", "shown", "copied"),
    [
        ("en", "EUR", "12,345.67", "12345.67"),
        ("de", "EUR", "12.345,67", "12345,67"),
        ("de", "JPY", "1.234.567", "1234567"),
        ("zh", "KWD", "1,234.567", "1234.567"),
    ],
)
def test_amount_to_copy_has_no_thousands_separator(language, currency, shown, copied):
    assert WORDINGS[language].money(1_234_567, currency) == f"{shown}\xa0{currency}"
    assert WORDINGS[language].plain_amount(1_234_567, currency) == copied


def test_deadline_names_its_time_zone_and_is_never_rounded_up():
    deadline = datetime.fromisoformat("2026-11-24T00:59:59.999+01:00")
    assert (
        WORDINGS["en"].moment(deadline) == '<time datetime="2026-11-23T23:59Z">23 Nov 2026, 23:59 UTC</time>'
    )
