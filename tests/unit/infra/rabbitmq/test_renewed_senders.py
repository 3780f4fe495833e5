"""Renewing the permissions of shops' and banks' broker users after an upgrade adds event types."""

from dataclasses import replace
from itertools import combinations

import pytest

from infra.rabbitmq.access import bank_user, shop_user, user_definitions
from infra.rabbitmq.user_rights import TYPES_ADDED_IN, Rights, findings_of_rights, renewed_senders
from schemas.inbound import INBOUND
from tests.workflow_support.released_rights import TYPES, current_types, released_types, user_with

SCOPES = [
    scopes for count in (1, 2, 3) for scopes in combinations(("orders", "sellers", "compliance"), count)
]
OLD = user_with("acme", released_types("0.8.0"))


def rights_of(*users):
    definitions = user_definitions(users, "holdfast", {})
    return Rights(definitions["permissions"], definitions["topic_permissions"])


@pytest.mark.parametrize("release", TYPES)
@pytest.mark.parametrize("scopes", SCOPES)
def test_renewal_grants_the_current_event_types_of_the_users_scopes(release, scopes):
    old = user_with("acme", released_types(release, scopes))
    [user] = list(renewed_senders(rights_of(old))) or [old]
    assert user == user_with("acme", current_types(scopes))
    assert list(renewed_senders(rights_of(user))) == []


def test_updating_a_broker_users_permissions_grants_no_event_type_outside_its_scopes():
    first = user_with("acme", ["dispute.opened", "dispute.resolved", "order.paid", "refund.requested"])
    assert list(renewed_senders(rights_of(first))) == [shop_user("acme", {"orders"})]


def test_renewed_bank_user_keeps_the_installation_suffix_in_its_name():
    old = replace(bank_user("first"), routing_keys={"holdfast.inbound": r"^(bank\.credited|bank\.debited)$"})
    [renewed] = renewed_senders(rights_of(old.of_installation("north")))
    assert renewed == replace(bank_user("first"), name="bank.first.north")


@pytest.mark.parametrize(
    "edited",
    [
        replace(OLD, write="^$"),
        replace(OLD, read="^$"),
        replace(OLD, routing_keys={"holdfast.inbound": "^$"}),
        replace(OLD, routing_keys={}),
        user_with("acme", []),
        user_with("acme", released_types("0.8.0") - {"withdrawal.requested"}),
        user_with("acme", current_types() | {"order.of_a_newer_release"}),
    ],
)
def test_hand_edited_permissions_are_reported_and_not_renewed(edited):
    assert list(renewed_senders(rights_of(edited))) == []
    [finding] = findings_of_rights(rights_of(edited))
    assert "those of no release" in finding.detail


def test_outdated_permissions_are_reported_with_shop_and_remedy():
    [finding] = findings_of_rights(rights_of(OLD, shop_user("bolt", {"orders"})))
    assert finding.name == "shop.acme"
    assert "run `holdfast init`" in finding.detail


def test_each_inbound_type_is_listed_once():
    listed = " ".join(TYPES_ADDED_IN.values()).split()
    assert sorted(listed) == sorted(INBOUND)
