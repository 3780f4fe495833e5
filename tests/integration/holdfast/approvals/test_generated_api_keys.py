"""An API key is generated only outside production, and its private half reaches no proposal."""

import pytest

from infra.crypto.bearer_keys import parse_bearer_key
from tests.workflow_support.canaries import plant


@pytest.fixture
def add(staff):
    shop = staff.harness.a_shop()

    def run(who, *, production):
        staff.harness.execute("UPDATE deployment SET production = :value", value=production)
        return staff.run(who, "shop", "api-key", "add", shop, "--scope", "orders", "--json")

    return run


def is_registered(staff, printed):
    key = parse_bearer_key(printed)
    plant(printed.removeprefix(f"hf_{key.shop_id}_"))
    found = "SELECT EXISTS (SELECT FROM sender_keys WHERE is_bearer AND public_key = :key)"
    return staff.harness.value(found, key=key.public)


def test_outside_production_an_administrator_gets_a_generated_api_key_without_approval(staff, add):
    assert is_registered(staff, add(staff.ada, production=False).json["api_key"])


def test_key_proposed_by_a_support_operator_works_only_after_approval(staff, add):
    proposed = add(staff.sam, production=False).json
    assert not is_registered(staff, proposed["api_key"])
    assert staff.run(staff.ada, "proposal", "approve", proposed["proposal"]).exit_code == 0
    assert is_registered(staff, proposed["api_key"])


def test_in_production_no_key_is_generated(staff, add):
    before = staff.harness.value("SELECT count(*) FROM proposals")
    ran = add(staff.ada, production=True)
    assert ran.exit_code == 2
    assert ran.out == ""
    assert "keygen --bearer" in ran.err
    assert staff.harness.value("SELECT count(*) FROM proposals") == before
