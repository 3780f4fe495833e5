"""Which requests need the seller's passkey, and which may register one."""

import pytest

from ledger.states import Purpose
from schemas.reasons import Reason
from workers.payout.identity.passkeys.decisions import (
    NOT_OFFERED,
    NOT_SIGNED,
    PasswordRequest,
    Term,
    find_refusal,
)


def password_request(
    purpose, *, starts_afresh=False, has_new_passkey=False, seller_has_passkey=False, is_signed=False
):
    return PasswordRequest(
        purpose=purpose,
        starts_afresh=starts_afresh,
        has_new_passkey=has_new_passkey,
        seller_has_passkey=seller_has_passkey,
        is_signed=is_signed,
    )


@pytest.mark.parametrize("term", Term)
def test_unsigned_request_of_a_seller_with_a_passkey_is_refused(term):
    request = password_request(Purpose.PASSWORD_CHANGE, seller_has_passkey=True)

    assert find_refusal(request, term) == NOT_SIGNED


@pytest.mark.parametrize("term", Term)
def test_new_account_signed_with_the_sellers_passkey_is_accepted(term):
    request = password_request(Purpose.ENROLMENT, seller_has_passkey=True, is_signed=True)

    assert find_refusal(request, term) is None


def test_password_change_after_a_reset_needs_no_signature():
    request = password_request(Purpose.PASSWORD_CHANGE, starts_afresh=True, seller_has_passkey=True)

    assert find_refusal(request, Term.ON) is None


def test_password_change_of_a_seller_without_a_passkey_is_accepted():
    request = password_request(Purpose.PASSWORD_CHANGE)

    assert find_refusal(request, Term.ON) is None


def test_new_account_without_a_passkey_is_refused_where_passkeys_are_required():
    request = password_request(Purpose.ENROLMENT)

    refusal = find_refusal(request, Term.ON)

    assert refusal.reason is Reason.PASSKEY_REQUIRED
    assert "register one on the seller page" in refusal.detail


def test_new_account_without_a_passkey_is_accepted_where_passkeys_are_off():
    request = password_request(Purpose.ENROLMENT)

    assert find_refusal(request, Term.OFF) is None


def test_first_enrolment_may_register_a_passkey():
    request = password_request(Purpose.ENROLMENT, starts_afresh=True, has_new_passkey=True)

    assert find_refusal(request, Term.ON) is None


def test_ordinary_password_change_may_not_register_a_passkey():
    request = password_request(Purpose.PASSWORD_CHANGE, has_new_passkey=True)

    refusal = find_refusal(request, Term.ON)

    assert "otherwise send seller.passkey_set" in refusal.detail


def test_first_passkey_is_accepted_where_passkeys_are_required():
    request = password_request(Purpose.PASSKEY, has_new_passkey=True)

    assert find_refusal(request, Term.ON) is None


def test_first_passkey_is_refused_where_passkeys_are_off():
    request = password_request(Purpose.PASSKEY, has_new_passkey=True)

    assert find_refusal(request, Term.OFF) == NOT_OFFERED


def test_existing_passkey_can_be_replaced_where_passkeys_are_off():
    request = password_request(Purpose.PASSKEY, has_new_passkey=True, seller_has_passkey=True, is_signed=True)

    assert find_refusal(request, Term.OFF) is None


def test_new_account_and_first_passkey_are_accepted_under_an_unknown_passkey_policy():
    new_account = password_request(Purpose.ENROLMENT)
    first_passkey = password_request(Purpose.PASSKEY, has_new_passkey=True)

    assert find_refusal(new_account, Term.UNKNOWN) is None
    assert find_refusal(first_passkey, Term.UNKNOWN) is None
