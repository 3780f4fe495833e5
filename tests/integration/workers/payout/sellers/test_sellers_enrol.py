"""Enrolment and password change: only the holder of the password may make changes."""

import json
from unittest.mock import ANY

import pytest

from tests.workflow_support.events import DESTINATION, PASSWORD, WRONG_PASSWORD, fresh
from tests.workflow_support.harness import EmittedEvent, Harness
from tests.workflow_support.races import side_by_side

OTHER_DESTINATION = {
    "type": "bank_account",
    "country": "CN",
    "bank_code": "102100099996",
    "account_number": "6222020200112345678",
    "holder_name": "Ada Seller",
}


def answers(emitted: list[EmittedEvent]) -> list[tuple[str, str | None]]:
    return [(event.type, event.data.get("reason")) for event in emitted]


def destinations_of(harness: Harness, shop: str, seller: str) -> set[str]:
    return {
        row.destination_id
        for row in harness.execute(
            "SELECT destination_id FROM destinations WHERE (shop_id, seller_id) = (:shop, :seller)",
            shop=shop,
            seller=seller,
        )
    }


def may_withdraw(
    harness: Harness, shop: str, seller: str, password: str, destination_id: str = "d-1"
) -> bool:
    """Request more than the balance: with the right password the refusal is `insufficient_funds`."""
    event = harness.platform(shop).withdraws(seller, 1, password=password, destination_id=destination_id)
    return answers(harness.seller_withdraws(event)) == [("withdrawal.rejected", "insufficient_funds")]


def test_a_new_seller_is_accepted_and_can_withdraw(harness: Harness) -> None:
    shop = harness.a_shop()
    event = harness.platform(shop).enrols("s-1")
    [emitted] = harness.send_seller_requests(event)
    assert (emitted.type, emitted.data) == (
        "seller.accepted",
        {"seller_id": "s-1", "event_id": event.envelope.id, "sequence": ANY}
        | {"change": "enrolled", "destination_id": "d-1"},
    )
    assert may_withdraw(harness, shop, "s-1", PASSWORD)


def test_neither_password_nor_account_is_stored_in_plaintext(harness: Harness) -> None:
    """The encrypted part of the request is deleted after use."""
    shop = harness.a_shop()
    harness.send_seller_requests(harness.platform(shop).enrols("s-1"))
    rows = harness.execute(
        """
        SELECT s.password_hash, encode(d.details_encrypted, 'escape') AS details, d.masked, a.sealed
        FROM sellers AS s JOIN destinations AS d USING (shop_id, seller_id)
        JOIN password_attempts AS a USING (shop_id, seller_id) WHERE s.shop_id = :shop
        """,
        shop=shop,
    )
    stored = json.dumps([list(row) for row in rows])
    assert "argon2id" in stored
    assert PASSWORD not in stored
    assert DESTINATION["iban"] not in stored
    assert rows[0].sealed is None


def test_same_seller_id_in_two_shops_means_two_sellers(harness: Harness) -> None:
    first = harness.a_shop()
    two = harness.a_shop()
    harness.send_seller_requests(harness.platform(first).enrols("s-1", password="password of one"))
    harness.send_seller_requests(harness.platform(two).enrols("s-1", password="password of two"))
    assert may_withdraw(harness, first, "s-1", "password of one")
    assert not may_withdraw(harness, two, "s-1", "password of one")


def test_a_known_seller_adds_a_destination_with_the_right_password(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    harness.send_seller_requests(platform.enrols("s-1"))
    event = platform.enrols("s-1", destination_id="d-2", destination=OTHER_DESTINATION)
    assert answers(harness.send_seller_requests(event)) == [("seller.accepted", None)]
    assert destinations_of(harness, shop, "s-1") == {"d-1", "d-2"}
    assert may_withdraw(harness, shop, "s-1", PASSWORD, "d-2")


def test_a_known_seller_adds_nothing_with_a_wrong_password(harness: Harness) -> None:
    """Otherwise whoever can send for the platform could redirect a seller's money."""
    shop = harness.a_shop()
    platform = harness.platform(shop)
    harness.send_seller_requests(platform.enrols("s-1"))
    event = platform.enrols("s-1", destination_id="d-2", password=WRONG_PASSWORD)
    assert answers(harness.send_seller_requests(event)) == [("seller.rejected", "wrong_password")]
    assert destinations_of(harness, shop, "s-1") == {"d-1"}
    assert may_withdraw(harness, shop, "s-1", PASSWORD)
    assert not may_withdraw(harness, shop, "s-1", WRONG_PASSWORD)


def test_a_destination_never_changes_under_its_id(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    harness.send_seller_requests(platform.enrols("s-1"))
    assert answers(harness.send_seller_requests(platform.enrols("s-1"))) == [("seller.accepted", None)]
    event = platform.enrols("s-1", destination=OTHER_DESTINATION)
    assert answers(harness.send_seller_requests(event)) == [("seller.rejected", "conflicting_duplicate")]


def test_repeated_enrolment_gets_the_first_answer_and_counts_no_attempt(harness: Harness) -> None:
    shop = harness.a_shop()
    event = harness.platform(shop).enrols("s-1")
    first = harness.send_seller_requests(event)
    assert harness.send_seller_requests(event) == first
    assert harness.value("SELECT count(*) FROM password_attempts WHERE shop_id = :shop", shop=shop) == 1


def test_other_content_under_a_known_event_id_is_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    event_id = fresh("e")
    harness.send_seller_requests(platform.enrols("s-1", event_id=event_id))
    emitted = harness.send_seller_requests(platform.enrols("s-2", event_id=event_id))
    assert answers(emitted) == [("seller.rejected", "conflicting_duplicate")]
    assert not may_withdraw(harness, shop, "s-2", PASSWORD)


def test_concurrent_first_enrolments_set_only_one_password(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    # Three, since two wrong ones here and two below are not yet the five that lock.
    passwords = [f"password number {n}" for n in range(3)]
    events = [platform.enrols("s-1", password=password) for password in passwords]
    side_by_side(*[lambda event=event: harness.send_seller_requests(event) for event in events])
    while harness.delayed:
        harness.fire_timers("check_password")
    refused = [("seller.rejected", "wrong_password")] * 2
    assert sorted(answers(harness.emitted)) == [("seller.accepted", None), *refused]
    assert sum(may_withdraw(harness, shop, "s-1", password) for password in passwords) == 1


def test_suspended_shops_enrolment_is_rejected(harness: Harness) -> None:
    shop = harness.a_shop(state="suspended")
    emitted = harness.send_seller_requests(harness.platform(shop).enrols("s-1"))
    assert answers(emitted) == [("seller.rejected", "shop_suspended")]


def test_encrypted_part_for_another_event_seller_or_shop_is_refused(harness: Harness) -> None:
    """An intercepted token cannot be used for another request."""
    shop = harness.a_shop()
    platform = harness.platform(shop)
    for other in ("event_id", "seller_id", "shop_id", "destination_id"):
        [emitted] = harness.send_seller_requests(platform.enrols("s-1", sealed={other: "another"}))
        assert (emitted.type, emitted.data["reason"]) == ("seller.rejected", "invalid_data")
        assert f"sealed.{other}" in emitted.data["detail"]


@pytest.mark.parametrize(
    ("destination", "field"),
    [
        (DESTINATION | {"holder_name": "   "}, "holder_name"),
        (DESTINATION | {"holder_name": "Ada \U0001f600"}, "holder_name"),
        (DESTINATION | {"holder_name": "Ada \u202eresreveR"}, "holder_name"),
        (DESTINATION | {"holder_name": "Ada\x07Seller"}, "holder_name"),
        (OTHER_DESTINATION | {"holder_name": "--"}, "holder_name"),
        (OTHER_DESTINATION | {"country": "ZZ"}, "country"),
        (OTHER_DESTINATION | {"account_number": "-----"}, "account_number"),
        (OTHER_DESTINATION | {"bank_code": "--"}, "bank_code"),
        (DESTINATION | {"iban": "DE00370400440532013000"}, "iban"),
        (DESTINATION | {"bic": "COBADE"}, "bic"),
        (DESTINATION | {"bic": "COBAZZFF"}, "bic"),
        (OTHER_DESTINATION | {"account_type": "loan"}, "account_type"),
        (OTHER_DESTINATION | {"country": "US", "bank_code": "123456789"}, "bank_code"),
        (OTHER_DESTINATION | {"country": "GB", "bank_code": "99-99-9"}, "bank_code"),
        (OTHER_DESTINATION | {"country": "GB", "bank_code": "99-99-99"}, "account_number"),
        ({"type": "cheque", "holder_name": "Ada Seller"}, "type"),
    ],
)
def test_invalid_destination_is_refused_with_the_fields_name(
    harness: Harness, destination: dict[str, str], field: str
) -> None:
    """
    An invalid account is cheap to correct at enrolment. If only the bank detected it, a payout
    would fail.
    """
    shop = harness.a_shop()
    [emitted] = harness.send_seller_requests(harness.platform(shop).enrols("s-1", destination=destination))
    assert (emitted.type, emitted.data["reason"]) == ("seller.rejected", "invalid_data")
    assert emitted.data["detail"].startswith(f"sealed.destination.{field}: ")
    assert destination.get(field, "cheque") not in emitted.data["detail"].split(": ", 1)[1]


@pytest.mark.parametrize("name", ["Zoë Äkäslompolo", "张伟", "O'Brien & Söhne (GmbH) No. 3", "أحمد"])
def test_holder_name_in_any_script_is_accepted(harness: Harness, name: str) -> None:
    shop = harness.a_shop()
    emitted = harness.send_seller_requests(
        harness.platform(shop).enrols("s-1", destination=DESTINATION | {"holder_name": name})
    )
    assert answers(emitted) == [("seller.accepted", None)]


def test_undecryptable_request_is_refused_and_never_echoed(harness: Harness) -> None:
    shop = harness.a_shop()
    [emitted] = harness.send_seller_requests(
        harness.platform(shop).enrols("s-1", sealed="no.such.token.at.all")
    )
    assert (emitted.type, emitted.data["reason"]) == ("seller.rejected", "invalid_data")
    assert "no.such.token" not in json.dumps(emitted.data)


def test_too_short_password_is_refused_without_being_echoed(harness: Harness) -> None:
    shop = harness.a_shop()
    [emitted] = harness.send_seller_requests(harness.platform(shop).enrols("s-1", password="7 chars"))
    assert emitted.data["reason"] == "invalid_data"
    assert "7 chars" not in json.dumps(emitted.data)


def test_password_change_with_the_old_password_succeeds(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    harness.send_seller_requests(platform.enrols("s-1"))
    event = platform.changes_password("s-1", old=PASSWORD, new="an entirely new one")
    assert answers(harness.send_seller_requests(event)) == [("seller.accepted", None)]
    assert may_withdraw(harness, shop, "s-1", "an entirely new one")
    assert not may_withdraw(harness, shop, "s-1", PASSWORD)


def test_wrong_old_password_changes_nothing_and_counts_as_a_failed_attempt(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    harness.send_seller_requests(platform.enrols("s-1"))
    event = platform.changes_password("s-1", old=WRONG_PASSWORD, new="an entirely new one")
    assert answers(harness.send_seller_requests(event)) == [("seller.rejected", "wrong_password")]
    assert harness.value("SELECT failed_attempts FROM sellers WHERE shop_id = :shop", shop=shop) == 1
    assert may_withdraw(harness, shop, "s-1", PASSWORD)


def test_password_change_of_an_unenrolled_seller_is_rejected(harness: Harness) -> None:
    shop = harness.a_shop()
    event = harness.platform(shop).changes_password("s-1", old=PASSWORD, new="an entirely new one")
    assert answers(harness.send_seller_requests(event)) == [("seller.rejected", "unknown_seller")]


def test_passwords_are_compared_after_unicode_normalisation(harness: Harness) -> None:
    shop = harness.a_shop()
    composed = "caf\u00e9 au lait"
    decomposed = "cafe\u0301 au lait"
    harness.send_seller_requests(harness.platform(shop).enrols("s-1", password=decomposed))
    assert may_withdraw(harness, shop, "s-1", composed)
