"""Every shop term is stored, set, recorded and shown. A failure names each file that still lacks it."""

import re
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from holdfast.gateway.resources import ShopTerms
from holdfast.office.shops.onboarding.cli import OPTION_HEADINGS
from holdfast.office.shops.terms.commands import UpdateShop, _describe
from infra.postgres.tables import shops
from workers.shops.terms_store import Terms

_STORE = "workers/shops/terms_store.py"
_COMMANDS = "holdfast/office/shops/terms/commands.py"
_PAGE = "holdfast/office/shops/templates/shop.html"
# The columns of `shops` that are not in `Terms`. Any other column counts as a term.
_OTHER_COLUMNS = {
    "shop_id",
    "state",
    "created_at",
    "identified_since",
    "grace_until",
    "closing_since",
    "page_name",
    "verification_since",
    "require_passkey",
}
_DEFAULTS = Terms(protection_days=7, funding="confirmed", fee_bps=0)
# `delivery_days` is described only for a period that starts at delivery.
_BEFORE = replace(_DEFAULTS, protection_days=5, period_starts="delivery")
# A second value for each term that is neither a number nor a flag.
_OTHER_CHOICES = {"funding": "announced", "period_starts": "funding"}
_TERMS = sorted({*asdict(_DEFAULTS), *shops.c.keys()} - _OTHER_COLUMNS)


def _other_value(name):
    value = getattr(_BEFORE, name)
    if isinstance(value, bool):
        return not value
    if isinstance(value, int):
        return value + 1
    assert name in _OTHER_CHOICES, f"give {name} a second value in _OTHER_CHOICES of this test"
    return _OTHER_CHOICES[name]


def _changed(name):
    return replace(_BEFORE, **{name: _other_value(name)})


def _console_shows(name):
    page = (Path(__file__).parents[5] / _PAGE).read_text()
    return re.search(rf"\bterms\.{name}\b", page) is not None


def find_missing_places(name):
    is_term = name in asdict(_DEFAULTS)
    is_reported = is_term and _changed(name).reported().get(name) == _other_value(name)
    is_described = is_term and _describe(_changed(name)) != _describe(_BEFORE)
    option = UpdateShop.model_fields.get(name)
    # With any other default, each `shop update` would reset the term.
    has_option = option is not None and option.default is None
    is_grouped = any(name in group for group in OPTION_HEADINGS.values())
    places = {
        "infra/postgres/tables/participants.py: add its column to shops": name in shops.c,
        f"{_STORE}: add it to Terms": is_term,
        f"{_STORE}: add it to Terms.reported": is_reported,
        f"{_COMMANDS}: give UpdateShop an option of this name, with the default None": has_option,
        f"{_COMMANDS}: add it to _describe": is_described,
        "holdfast/office/shops/onboarding/cli.py: add it to OPTION_HEADINGS": is_grouped,
        "holdfast/gateway/resources.py: add it to ShopTerms": name in ShopTerms.model_fields,
        f"{_PAGE}: show it": _console_shows(name),
    }
    return [place for place, is_done in places.items() if not is_done]


@pytest.mark.parametrize("name", _TERMS)
def test_every_term_is_stored_settable_recorded_and_shown(name):
    missing = find_missing_places(name)
    assert not missing, "\n".join(missing)


def test_completeness_check_lists_the_eight_places_that_lack_a_new_shop_term():
    assert len(find_missing_places("gift_wrapping")) == 8


@pytest.mark.parametrize("name", asdict(_DEFAULTS))
def test_an_option_changes_only_its_term(name):
    terms = UpdateShop(shop="acme", **{name: _other_value(name)})._override(_BEFORE)
    assert terms == _changed(name)
    # An option's enum is stored and recorded as plain text.
    assert type(getattr(terms, name)) is type(_other_value(name))


@pytest.mark.parametrize("name", asdict(_DEFAULTS))
def test_update_keeps_the_terms_that_it_does_not_specify(name):
    assert UpdateShop(shop="acme")._override(_changed(name)) == _changed(name)


def test_zero_and_false_turn_a_term_off():
    before = replace(_DEFAULTS, unpaid_days=14, accept_overpayments=True)
    assert UpdateShop(shop="acme", unpaid_days=0, accept_overpayments=False)._override(before) == _DEFAULTS


def test_disabled_shop_terms_are_omitted_from_the_reported_terms():
    """
    The audit assumes that every term listed in the record of an operator action is enabled,
    whatever its value.
    """
    assert _DEFAULTS.reported() == {"protection_days": 7, "funding": "confirmed", "fee_bps": 0}
