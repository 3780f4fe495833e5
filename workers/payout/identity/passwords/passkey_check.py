"""Check a request's passkey signature and new passkey. This comes before its password is looked at."""

import structlog

from infra.crypto.encryption import Vault
from infra.crypto.passkeys import Passkey, decrypt_passkey
from infra.crypto.webauthn import RelyingParty
from schemas.seller_enrolled import SealedEnrolment
from schemas.seller_passkey_set import SealedPasskey
from schemas.seller_password_changed import SealedPasswordChange
from schemas.withdrawal_requested import SealedWithdrawal
from workers.payout.identity.passkeys.decisions import PasswordRequest, find_refusal
from workers.payout.identity.passwords.checked import Turn
from workers.payout.identity.passwords.sealed_requests import SealedContent
from workers.refusals import Refused, refuse_new_passkey

log = structlog.get_logger(__name__)

_REGISTERING = (SealedEnrolment, SealedPasswordChange, SealedPasskey)
_NO_URL = "an operator has to set HOLDFAST_SELLERS_URL for the payout workers"


def check_passkey(
    turn: Turn, content: SealedContent, *, page: RelyingParty | None, vault: Vault
) -> Passkey | Refused | None:
    """Return why the request is refused, or else the passkey that it registers, if any."""
    if isinstance(content, SealedWithdrawal):
        return None
    new = content.new_passkey if isinstance(content, _REGISTERING) else None
    request = PasswordRequest(
        purpose=turn.attempt.purpose,
        starts_afresh=turn.starts_afresh(content),
        has_new_passkey=new is not None,
        seller_has_passkey=turn.passkey is not None,
        is_signed=_is_signed(turn, page, vault),
    )
    refused = find_refusal(request, turn.term)
    if refused is not None or new is None:
        return refused
    if page is None:
        _log_unverifiable(turn, _NO_URL)
        return refuse_new_passkey(_NO_URL)
    return page.read_registration(new, event_id=turn.attempt.event_id) or refuse_new_passkey(
        f"not an ES256, EdDSA or RS256 passkey created for this event at {page.origin}"
    )


def _is_signed(turn: Turn, page: RelyingParty | None, vault: Vault) -> bool:
    attempt = turn.attempt
    if turn.passkey is None or attempt.passkey_signature is None:
        return False
    if page is None:
        _log_unverifiable(turn, _NO_URL)
        return False
    passkey = decrypt_passkey(vault, *attempt.seller_key, turn.passkey)
    if passkey is None:
        _log_unverifiable(turn, "the stored passkey does not decrypt; run `holdfast audit`")
        return False
    return page.is_signed(attempt.sealed, attempt.passkey_signature, passkey)


def _log_unverifiable(turn: Turn, problem: str) -> None:
    attempt = turn.attempt
    log.error("passkey_unverifiable", shop_id=attempt.shop_id, seller_id=attempt.seller_id, problem=problem)
