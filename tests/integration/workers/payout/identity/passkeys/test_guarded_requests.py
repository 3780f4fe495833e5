"""Once a seller has a passkey, the password alone can only withdraw to the seller's own account."""

from dataclasses import replace

from schemas.json_schemas import SEALED
from tests.integration.workers.payout.identity.passkeys.guarded_seller import NEW, REQUIRED, copied_from
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD
from tests.workflow_support.passkeys import Device


def test_password_without_the_passkey_allows_only_withdrawals_to_existing_accounts(shop):
    genuine = shop.protect().changes(signed_by=shop.phone)
    with_password = {name for name, model in SEALED.items() if "password" in " ".join(model.model_fields)}
    assert {request.envelope.type for request in genuine} == with_password - {"withdrawal.requested"}
    for signer in (None, Device(), copied_from(genuine[0])):
        assert shop.try_changes(signed_by=signer) == {REQUIRED}
    assert shop.send(shop.adds(registers=Device())) == REQUIRED
    assert shop.send(shop.platform.sets_password("ada", NEW, registers=Device())) == REQUIRED
    assert shop.try_withdrawal("d-2") == "unknown_destination"
    assert shop.try_withdrawal("d-1") is None
    assert [shop.send(request) for request in genuine] == [
        "destination_added",
        "schedule_set",
        "destination_removed",
        "password_changed",
        "passkey_set",
    ]
    assert [shop.answer(request).get("has_new_passkey") for request in genuine] == [None] * 4 + [True]
    assert shop.try_changes(signed_by=shop.phone) == {REQUIRED}
    assert shop.harness.value("SELECT count(passkey_signature) FROM password_attempts") == 0


def test_missing_passkey_refusal_neither_counts_an_attempt_nor_reveals_the_password(shop):
    shop.protect()
    for _ in range(4):
        assert shop.send(shop.adds(password=WRONG_PASSWORD, signed_by=shop.phone)) == "wrong_password"
    right = shop.adds()
    wrong = shop.adds(password=WRONG_PASSWORD)
    for request in (wrong, right):
        assert shop.send(request) == REQUIRED
        assert shop.stored("failed_attempts") == 4
        assert shop.stored("locked_until") is None
    assert shop.answer(right)["detail"] == shop.answer(wrong)["detail"]


def test_shop_requiring_passkeys_accepts_no_new_account_without_one(shop):
    shop.set_term()
    assert [shop.send(shop.adds(password=password)) for password in (PASSWORD, WRONG_PASSWORD)] == [
        REQUIRED
    ] * 2
    assert shop.send(shop.adds(registers=Device())) == "invalid_data"
    assert shop.send(shop.platform.sets_passkey("ada", Device(), password=WRONG_PASSWORD)) == "wrong_password"
    assert shop.stored("passkey_id") is None
    assert shop.try_withdrawal() is None
    assert shop.send(shop.platform.changes_password("ada", old=PASSWORD, new=NEW)) == "password_changed"

    assert shop.send(shop.platform.enrols("bo")) == REQUIRED
    assert shop.send(shop.platform.enrols("bo", registers=Device("https://example.org"))) == "invalid_data"
    assert shop.stored("enrolled_at", "bo") is None
    first = shop.platform.enrols("bo", registers=Device())
    assert shop.send(first) == "enrolled"
    assert shop.answer(first)["has_new_passkey"] is True


def test_second_enrolment_in_a_batch_needs_the_passkey_of_the_first(shop):
    shop.set_term()
    both = [shop.platform.enrols("bo", destination_id=id_, registers=Device()) for id_ in ("d-1", "d-2")]
    shop.harness.send_seller_requests(*both)
    assert [shop.outcome(request) for request in both] == ["enrolled", REQUIRED]


def test_shop_not_requiring_passkeys_refuses_new_ones_but_enforces_stored_ones(shop):
    """A seller who already has a passkey can still replace it after the shop turns passkeys off."""
    assert shop.send(shop.platform.sets_passkey("ada", Device())) == "invalid_data"
    assert shop.send(shop.platform.enrols("bo", registers=Device())) == "invalid_data"
    shop.protect().set_term(on=False)
    assert shop.send(shop.platform.enrols("bo")) == "enrolled"
    assert shop.try_changes() == {REQUIRED}
    laptop = Device()
    assert shop.send(shop.platform.sets_passkey("ada", laptop, signed_by=shop.phone)) == "passkey_set"
    assert shop.send(shop.adds(signed_by=laptop)) == "destination_added"


def test_repeated_registration_neither_restores_an_old_passkey_nor_accepts_another(shop):
    shop.set_term()
    laptop = Device()
    first = shop.platform.sets_passkey("ada", shop.phone)
    shop.send(first)
    shop.send(shop.platform.sets_passkey("ada", laptop, signed_by=shop.phone))
    same, other = (
        shop.platform.sets_passkey("ada", device, event_id=first.envelope.id)
        for device in (shop.phone, Device())
    )
    assert [shop.send(request) for request in (first, same, other)] == ["passkey_set"] * 2 + [
        "conflicting_duplicate"
    ]
    assert [shop.send(shop.adds(signed_by=device)) for device in (shop.phone, laptop)] == [
        REQUIRED,
        "destination_added",
    ]


def test_worker_without_the_seller_page_url_accepts_only_withdrawals(shop):
    shop.protect()
    shop.harness.password_tools = replace(shop.harness.password_tools, page=None)
    assert shop.try_changes(signed_by=shop.phone) == {REQUIRED}
    assert shop.try_withdrawal() is None
    shop.send(request := shop.platform.enrols("bo", registers=Device()))
    assert "HOLDFAST_SELLERS_URL" in shop.answer(request)["detail"]
