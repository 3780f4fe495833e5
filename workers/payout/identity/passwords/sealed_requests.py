"""Decrypt sellers' payloads and compare them with the request's cleartext fields."""

from collections.abc import Callable
from typing import Final

from pydantic import ValidationError

from infra.crypto.sealed import Opener, SealedRefused
from ledger.ids import ShopId
from schemas.event_data import Strict
from schemas.postal_address import PostalAddress
from schemas.seller_destination_removed import SealedDestinationRemoval, SellerDestinationRemoved
from schemas.seller_enrolled import (
    BankAccountDestination,
    IbanDestination,
    SealedEnrolment,
    SellerEnrolled,
)
from schemas.seller_passkey_set import SealedPasskey, SellerPasskeySet
from schemas.seller_password_changed import SealedPasswordChange, SellerPasswordChanged
from schemas.seller_schedules import SealedSchedule, SellerScheduleSet
from schemas.withdrawal_requested import SealedWithdrawal, WithdrawalRequested

# The requests that a seller's passkey must sign.
GuardedRequest = (
    SellerEnrolled | SellerPasswordChanged | SellerDestinationRemoved | SellerScheduleSet | SellerPasskeySet
)
SealedRequest = GuardedRequest | WithdrawalRequested
SealedContent = (
    SealedEnrolment
    | SealedPasswordChange
    | SealedDestinationRemoval
    | SealedSchedule
    | SealedPasskey
    | SealedWithdrawal
)

_CONTENT: dict[type[SealedRequest], type[SealedContent]] = {
    SellerEnrolled: SealedEnrolment,
    SellerPasswordChanged: SealedPasswordChange,
    SellerDestinationRemoved: SealedDestinationRemoval,
    SellerScheduleSet: SealedSchedule,
    SellerPasskeySet: SealedPasskey,
    WithdrawalRequested: SealedWithdrawal,
}


class SealedProblem(ValueError):
    """The encrypted payload is unusable; the message names the field, never its content."""


def check_sealed(
    opener: Callable[[], Opener], request: SealedRequest, *, shop_id: ShopId, event_id: str
) -> str | None:
    """Return what is wrong with the sealed part of a request, None if nothing is."""
    try:
        content = open_sealed(opener(), request.sealed or "", _CONTENT[type(request)])
    except SealedProblem as problem:
        return str(problem)
    outside = {
        "shop_id": shop_id,
        "event_id": event_id,
        **request.model_dump(exclude=set(request.NO_CONTENT)),
    }
    inside = content.model_dump(include=set(outside))
    for name, value in outside.items():
        if inside.get(name) != value:
            return f"sealed.{name}: differs from the unencrypted field"
    return None


def open_sealed[ContentT: Strict](opener: Opener, token: str, kind: type[ContentT]) -> ContentT:
    """
    Decrypt and read sealed content.

    Raises:
        SealedProblem: it cannot be decrypted, or does not match that type.
    """
    try:
        plaintext = opener.open(token)
    except SealedRefused as error:
        raise SealedProblem(f"sealed: {error.detail}") from None
    try:
        return kind.model_validate_json(plaintext)
    except ValidationError as error:
        first = error.errors(include_input=False, include_url=False, include_context=False)[0]
        raise SealedProblem(f"{_name_field(kind, first['loc'])}: {first['msg']}") from None


# Fields of both destination types. Any other key was chosen by the sender and is not shown.
_DESTINATION_FIELDS: Final = frozenset({*IbanDestination.model_fields, *BankAccountDestination.model_fields})


def _name_field(kind: type[Strict], location: tuple[int | str, ...]) -> str:
    """Name the invalid field from pydantic's location: (field,), or (destination, its type, field)."""
    if not location or location[0] not in kind.model_fields:
        return "sealed"
    if location[0] != "destination":
        return f"sealed.{location[0]}"
    inside = location[2] if len(location) > 2 else "type"  # noqa: PLR2004 - see the docstring
    if inside == "address" and location[-1] in PostalAddress.model_fields:
        return f"sealed.destination.address.{location[-1]}"
    return f"sealed.destination.{inside}" if inside in _DESTINATION_FIELDS else "sealed.destination"
