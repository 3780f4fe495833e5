"""A request to register a shop keeps its terms, whichever release stored it."""

import pytest
from pydantic import SecretStr

from accounting.actions.fields import ValidationContext
from holdfast.approvals.catalogue import all_commands
from holdfast.office.shops.onboarding.commands import CreateShop
from tests.integration.command_support.command_runs import a_public_key
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import ENCRYPTION_KEY

TERMS = "SELECT period_starts, postpone_days, accept_overpayments, unpaid_days FROM shops WHERE shop_id = :id"


def execute_stored(harness, name, content):
    command = all_commands()[name].decode(content, source=ValidationContext(is_stored=True))
    execute(harness, command, encryption_key=SecretStr(ENCRYPTION_KEY))
    [terms] = harness.execute(TERMS, id=content["shop"])
    return tuple(terms)


@pytest.mark.parametrize(
    ("name", "options", "terms"),
    [
        ("shop create", {}, ("funding", 0, True, 14)),
        ("shop create", {"period_starts": "delivery"}, ("delivery", 0, True, 14)),
        ("shop create", {"accept_overpayments": False, "unpaid_days": "0"}, ("funding", 0, False, 0)),
        ("shop onboard", {}, ("payment", 0, False, 0)),
        ("shop onboard", {"period_starts": "delivery", "unpaid_days": "3"}, ("delivery", 0, False, 3)),
    ],
)
def test_request_of_0_12_keeps_the_defaults_that_it_left_out(harness, name, options, terms):
    content = {"shop": fresh("shop"), "ed25519": a_public_key(), **options}
    assert execute_stored(harness, name, content) == terms
    assert harness.value("SELECT count(*) FROM sender_keys WHERE sender_id = :id", id=content["shop"]) == 1


def test_stored_shop_add_registers_a_shop_and_then_changes_its_terms(harness):
    shop = fresh("shop")
    assert execute_stored(harness, "shop add", {"shop": shop}) == ("payment", 0, False, 0)
    changed = execute_stored(harness, "shop add", {"shop": shop, "period_starts": "delivery"})
    assert changed == ("delivery", 0, False, 0)


@pytest.mark.parametrize(
    ("options", "stored"),
    [
        ({"period_starts": "funding"}, {"period_starts": "funding"}),
        ({"period_starts": "delivery"}, {"period_starts": "delivery", "postpone_days": "60"}),
        (
            {"period_starts": "delivery", "postpone_days": 0},
            {"period_starts": "delivery", "postpone_days": "0"},
        ),
    ],
)
def test_new_request_states_the_terms_whose_defaults_differ_in_0_12(options, stored):
    assert CreateShop(shop="acme", **options).encode() == {"shop": "acme", **stored}
