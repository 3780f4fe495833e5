"""Only a reset with an identity check removes a passkey, and only once it is used."""

import pytest

from accounting.errors import CommandFailed
from tests.integration.workers.payout.identity.passkeys.guarded_seller import NEW, REQUIRED
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD
from tests.workflow_support.passkeys import Device
from workers.payout.identity.passwords import handlers


def test_seller_who_lost_the_device_resets_the_password_and_registers_later(shop):
    assert shop.try_withdrawal() is None
    shop.protect().open_reset()
    assert shop.send(shop.platform.sets_password("ada", NEW)) == "password_changed"
    assert shop.send(shop.adds(password=NEW, signed_by=shop.phone)) == REQUIRED
    assert shop.try_withdrawal(password=NEW) is None
    assert shop.send(shop.platform.sets_passkey("ada", Device(), password=NEW)) == "passkey_set"


@pytest.mark.parametrize("by_enrolment", [False, True])
def test_thief_who_uses_the_reset_first_is_held_for_review(shop, by_enrolment):
    shop.protect().open_reset()
    device = Device()
    assert shop.send(shop.adds(password=NEW)) == REQUIRED
    if by_enrolment:
        assert shop.send(shop.adds(password=NEW, registers=device)) == "enrolled"
    else:
        assert shop.send(shop.platform.sets_password("ada", NEW, registers=device)) == "password_changed"
        assert shop.send(shop.adds(password=NEW, signed_by=device)) == "destination_added"
    assert shop.send(shop.platform.sets_password("ada", PASSWORD, registers=Device())) == REQUIRED
    assert shop.try_withdrawal("d-2", NEW) == "under_review"
    assert shop.harness.bank.submitted == []


@pytest.mark.parametrize("end", ["cancelled", "cancelled during the check", "lapsed"])
def test_unused_reset_does_not_remove_the_passkey(shop, end, monkeypatch):
    passkey = shop.protect().stored("passkey_id")
    shop.open_reset()
    if end == "lapsed":
        shop.update("password_reset_until = clock_timestamp()")
    elif end == "cancelled":
        shop.decide_reset("ben", cancel=True)
    else:
        with monkeypatch.context() as patch:
            patch.setattr(handlers, "failpoint", lambda _name: shop.decide_reset("ben", cancel=True))
            assert shop.send(shop.adds(password=NEW, registers=Device())) == "wrong_password"
    assert shop.send(shop.platform.sets_password("ada", NEW, registers=Device())) == REQUIRED
    assert shop.try_changes() == {REQUIRED}
    assert shop.stored("passkey_id") == passkey
    assert shop.try_withdrawal() == ("wrong_password" if end == "lapsed" else None)


@pytest.mark.parametrize("has", ["term", "passkey"])
def test_reset_needs_an_identity_check_to_propose_and_to_approve(shop, has):
    shop.send(earlier := shop.adds(password=WRONG_PASSWORD))
    assert shop.decide_reset("ben", event=earlier.envelope.id) == "proposed"
    shop.set_term() if has == "term" else shop.protect().set_term(on=False)
    later = shop.adds(password=NEW)
    assert shop.send(later) == REQUIRED
    for request in (earlier, later):
        with pytest.raises(CommandFailed, match="--identity-check"):
            shop.decide_reset("cy", event=request.envelope.id)
    assert shop.decide_reset("cy", event=later.envelope.id, identity_check="video call") == "proposed"
    assert shop.decide_reset("cy", event=earlier.envelope.id, identity_check="video call") == "open"
