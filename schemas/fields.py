"""The field types of messages.

Each type is strict in any model: an integer is never accepted as a float, string or boolean, and only a
string is accepted as a string.
"""

import re
from collections.abc import Iterable
from datetime import UTC, date, datetime
from functools import lru_cache
from typing import Annotated, Final

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    PlainSerializer,
    PlainValidator,
    SecretStr,
    Strict,
    WithJsonSchema,
)
from pydantic_core import PydanticCustomError

from schemas.currencies import CURRENCY_DIGITS
from schemas.unicode_text import is_one_line, nfc

MAX_AMOUNT_MINOR: Final = 10**15
MAX_SPLITS: Final = 64
MIN_PROTECTION_DAYS: Final = 3
MAX_PROTECTION_DAYS: Final = 7
MIN_PASSWORD_LENGTH: Final = 8
MAX_PASSWORD_LENGTH: Final = 128
# NFC shrinks text by a small factor at most, so longer input can be rejected without normalising it.
_MAX_PASSWORD_INPUT: Final = 8 * MAX_PASSWORD_LENGTH
MAX_SEALED_LENGTH: Final = 16_384
# Room for a credential id of 1,023 bytes with an RSA key of 4,096 bits.
MAX_PASSKEY_LENGTH: Final = 4_096

EXTERNAL_ID_PATTERN: Final = r"^[ -~]{1,64}$"
OWNER_ID_PATTERN: Final = r"^[a-z0-9-]{1,64}$"

BANK_REFERENCE_PATTERN: Final = r"^[A-Za-z0-9/?:().,'+ -]{1,35}$"
RFC_3339_PATTERN: Final = (
    # Python versions disagree about hour 24 and might about second 60; the contract allows neither.
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt](?:[01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9](?:\.[0-9]{1,9})?"
    r"(?:[Zz]|[+-](?:[01][0-9]|2[0-3]):[0-5][0-9])"
)
_RFC_3339 = re.compile(RFC_3339_PATTERN)
_DAY: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_UNSTORABLE: Final = re.compile("[\0\ud800-\udfff]")
# Outgoing events keep the pattern that earlier releases published; their times also match the stricter one.
_OUTGOING_TIME_PATTERN: Final = (
    r"^[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt][0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,9})?"
    r"(?:[Zz]|[+-](?:[01][0-9]|2[0-3]):[0-5][0-9])$"
)


def unanchored(pattern: str) -> str:
    """Return a pattern without its anchors, for use inside a larger one."""
    return pattern.removeprefix("^").removesuffix("$")


def parse_rfc3339(text: str) -> datetime:
    """
    Read an RFC 3339 time as an instant in UTC; digits below the microsecond are cut off.

    Raises:
        ValueError: no such form, no offset, no such date, or outside the years 1 to 9999.
    """
    if _RFC_3339.fullmatch(text) is None:
        raise ValueError("not an RFC 3339 time with an offset")
    try:
        return instants_of([text])[0]
    except OverflowError as error:
        raise ValueError("outside the years 1 to 9999 in UTC") from error


def instants_of(texts: Iterable[str]) -> list[datetime]:
    """Parse RFC 3339 timestamps, whose form is already checked, into UTC.

    Raises:
        ValueError: there is no such date or time.
        OverflowError: it is outside the years 1 to 9999.
    """
    instants = map(datetime.fromisoformat, map(str.upper, texts))
    return [instant if instant.tzinfo is UTC else instant.astimezone(UTC) for instant in instants]


def _instant(value: object) -> datetime:
    if isinstance(value, str):
        try:
            return parse_rfc3339(value)
        except ValueError:
            pass
    raise PydanticCustomError("rfc3339", "Input should be an RFC 3339 time with an offset")


def _day(value: object) -> date:
    if isinstance(value, str) and _DAY.fullmatch(value):
        try:
            return date.fromisoformat(value)
        except ValueError:
            pass
    raise PydanticCustomError("day", "Input should be a date such as 2026-11-23")


def _in_utc(value: datetime) -> datetime:
    if value.utcoffset() is None:
        raise PydanticCustomError("naive_time", "Input should have an offset")
    return value.astimezone(UTC)


@lru_cache(maxsize=4096)
def format_rfc3339(instant: datetime) -> str:
    """Format an aware time as RFC 3339 in UTC. Cached, because a batch repeats a few times often."""
    return _in_utc(instant).isoformat().replace("+00:00", "Z")


def _known_currency(code: str) -> str:
    if code not in CURRENCY_DIGITS:
        raise PydanticCustomError(
            "currency", "Input should be an ISO 4217 code of a currency with a minor unit"
        )
    return code


def _one_line(text: str) -> str:
    # Control characters and line separators forge log lines and statement rows; PostgreSQL refuses NUL.
    # A lone surrogate (Cs), which JSON's escapes can spell, has no UTF-8: nothing could hash or store it.
    if not is_one_line(text):
        raise PydanticCustomError("one_line", "Input should contain no control characters or line breaks")
    return text


def _storable(value: object) -> object:
    # PostgreSQL's text has no NUL, and a lone surrogate, which JSON's escapes can spell, has no UTF-8.
    return _UNSTORABLE.sub("\ufffd", value) if isinstance(value, str) else value


def _password(value: object) -> SecretStr:
    if isinstance(value, SecretStr):
        value = value.get_secret_value()
    if not isinstance(value, str):
        raise PydanticCustomError("password_type", "Input should be a string")
    if len(value) > _MAX_PASSWORD_INPUT:
        raise PydanticCustomError("password_length", "Input should have 8 to 128 characters")
    try:
        value.encode()
    except UnicodeEncodeError:
        # `from None`: the codec's error holds the password.
        raise PydanticCustomError("password_text", "Input should be Unicode text") from None
    normalised = nfc(value)
    if not MIN_PASSWORD_LENGTH <= len(normalised) <= MAX_PASSWORD_LENGTH:
        raise PydanticCustomError("password_length", "Input should have 8 to 128 characters")
    return SecretStr(normalised)


def given(value: object) -> object:
    """Reject null in an optional field: omitting the field is the only way to leave it unset."""
    if value is None:
        raise PydanticCustomError("null", "Input should not be null; leave the field out")
    return value


ExternalId = Annotated[str, Field(strict=True, pattern=EXTERNAL_ID_PATTERN)]
OwnerId = Annotated[str, Field(strict=True, pattern=OWNER_ID_PATTERN)]
ProviderReference = Annotated[str, Field(strict=True, pattern=r"^[ -~]{1,128}$")]
AmountMinor = Annotated[int, Field(strict=True, ge=1, le=MAX_AMOUNT_MINOR)]
# A balance or a sum, which may be below 0 and outgrow one amount; it fits 64 bits.
SignedMinor = Annotated[int, Field(strict=True, ge=-(10**18), le=10**18)]
CurrencyCode = Annotated[str, Field(strict=True, pattern=r"^[A-Z]{3}$"), AfterValidator(_known_currency)]
BankReference = Annotated[str, Field(strict=True, pattern=BANK_REFERENCE_PATTERN)]
# Text quoted by a bank, accepted in any form. Characters that cannot be stored become U+FFFD.
QuotedReference = Annotated[str, BeforeValidator(_storable), Field(strict=True, max_length=140)]
QuotedText = Annotated[str, BeforeValidator(_storable), Field(strict=True, max_length=500)]
ProtectionDays = Annotated[int, Field(strict=True, ge=MIN_PROTECTION_DAYS, le=MAX_PROTECTION_DAYS)]
# Many validators treat `format` as an annotation only; the pattern enforces it.
INSTANT_SCHEMA: Final[dict[str, str]] = {
    "type": "string",
    "format": "date-time",
    "pattern": f"^{RFC_3339_PATTERN}$",
}
# A date in the bank's calendar, parsed from text.
Day = Annotated[
    date,
    BeforeValidator(_day),
    # Many validators treat `format` as an annotation only.
    WithJsonSchema({"type": "string", "format": "date", "pattern": f"^{_DAY.pattern}$"}),
]
# An instant: parsed from RFC 3339 text with an offset, kept as a UTC datetime, serialized as RFC 3339.
Instant = Annotated[
    datetime,
    BeforeValidator(_instant),
    PlainSerializer(format_rfc3339, return_type=str),
    WithJsonSchema(INSTANT_SCHEMA),
]
# The same, for outgoing events built from database times.
Moment = Annotated[
    datetime,
    AfterValidator(_in_utc),
    PlainSerializer(format_rfc3339, return_type=str),
    WithJsonSchema(INSTANT_SCHEMA | {"pattern": _OUTGOING_TIME_PATTERN}),
]
SealedToken = Annotated[
    str,
    Field(
        strict=True,
        pattern=r"^[A-Za-z0-9_.-]+$",
        max_length=MAX_SEALED_LENGTH,
        description="The request's secrets, as a compact JWE to Holdfast's encryption key.",
    ),
]
# WebAuthn's `clientDataJSON.attestationObject` and `authenticatorData.clientDataJSON.signature`.
_WebAuthnToken = Annotated[
    str, Field(strict=True, pattern=r"^[A-Za-z0-9_.-]+$", max_length=MAX_PASSKEY_LENGTH)
]
NewPasskey = Annotated[
    _WebAuthnToken,
    Field(description="A passkey to register: WebAuthn's `clientDataJSON.attestationObject`, in base64url."),
]
PasskeySignature = Annotated[
    _WebAuthnToken | None,
    BeforeValidator(given),
    Field(description="The signature of `sealed` by the seller's passkey, which the seller page adds."),
]
OneLine = Annotated[str, Field(strict=True), AfterValidator(_one_line)]
Password = Annotated[
    SecretStr,
    # Plain: in JSON mode a strict SecretStr would refuse the SecretStr that this makes.
    PlainValidator(_password),
    WithJsonSchema({"type": "string", "minLength": MIN_PASSWORD_LENGTH, "maxLength": MAX_PASSWORD_LENGTH}),
    Field(description="The seller's withdrawal password."),
]
# JSON has arrays only: a list becomes the tuple that a frozen model keeps. Its items stay strict.
JsonArray = Strict(strict=False)
