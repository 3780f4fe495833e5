"""A bank's profile: the file that configures its payment files and statements.

Needs no XML and no database, so that `holdfast bank profile check` runs anywhere. The docstrings of the
sections and their keys are the text of docs/reference/bank-profile.md: run `make contract` after a change.
"""

import re
import string
import tomllib
from collections.abc import Iterator
from datetime import date, time, timedelta
from pathlib import Path
from typing import Annotated, Any, Literal, Self
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from annotated_types import Len
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    NonNegativeInt,
    PositiveInt,
    ValidationError,
    ValidationInfo,
    field_validator,
    model_validator,
)

from banks.calendars import BankDays, StatementCalendar
from banks.ibans import check_iban, iban_country
from infra.files import BadText, read_text
from ledger.references import comparable
from schemas.bank_numbers import CLEARING_SYSTEMS, find_bank_code_problem
from schemas.countries import COUNTRIES
from schemas.fields import CurrencyCode, ExternalId, OneLine, OwnerId
from schemas.postal_address import PostalAddress
from schemas.unicode_text import is_nameable

_BIC = r"^[A-Z]{6}[A-Z0-9]{2}(?:[A-Z0-9]{3})?$"
_FILE_NAME = re.compile(
    r"(?=.*\{message_id\})(?:[A-Za-z0-9_.-]|\{(?:message_id|account|day|service_level)\})+\Z"
)
# The currencies whose domestic payments need the payee's name in another script, and their countries.
_DOMESTIC_SCRIPTS = {
    "BYN": ("BY", "Cyrillic"),
    "CNY": ("CN", "Chinese characters"),
    "JPY": ("JP", "katakana"),
    "KRW": ("KR", "Hangul"),
    "KZT": ("KZ", "Cyrillic"),
    "RUB": ("RU", "Cyrillic"),
    "TWD": ("TW", "Chinese characters"),
    "UAH": ("UA", "Cyrillic"),
}


class BadProfile(Exception):
    """A profile is invalid; each message names a setting and its problem."""

    def __init__(self, mistakes: list[str]) -> None:
        super().__init__("; ".join(mistakes))
        self.mistakes = mistakes


def _zone(name: str) -> str:
    try:
        ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError:
        raise ValueError("must be a time zone such as Europe/Berlin") from None
    return name


def _clock(value: object) -> object:
    if isinstance(value, str) and re.fullmatch(r"[0-2]\d:[0-5]\d", value):
        return time.fromisoformat(value)
    if isinstance(value, time):
        return value
    raise ValueError('must be a time of day such as "14:30"')


def _named(name: str) -> str:
    if not is_nameable(name):
        raise ValueError("must be a name that banks accept")
    return name


def _expression(pattern: str) -> str:
    try:
        matches_nothing = re.compile(pattern).match("") is not None
    except re.error as error:
        raise ValueError(f"is not a regular expression: {error}") from None
    if matches_nothing:
        raise ValueError("matches the empty string, so it would match every text")
    if re.search(r"[a-z ]", re.sub(r"\\.", "", pattern)):
        raise ValueError(
            "must use capital letters and no spaces, because references are compared in that form"
        )
    return pattern


def _encoding(name: str) -> str:
    tags = ":20:?~<>/+,.-\r\n" + string.ascii_letters + string.digits
    try:
        is_usable = tags.encode().decode(name) == tags
    except LookupError, ValueError:
        is_usable = False
    if not is_usable:
        raise ValueError("must be an encoding that includes ASCII, such as cp1250, cp852 or iso-8859-2")
    return name


def _country(code: str) -> str:
    if code not in COUNTRIES:
        raise ValueError("must be an ISO 3166-1 country code such as GB")
    return code


def _not_sepa(level: str) -> str:
    if level == "SEPA":
        raise ValueError("must be a level other than SEPA, such as NURG or URGP")
    return level


def _fingerprint(written: str) -> str:
    fingerprint = "".join(written.split()).upper()
    if not re.fullmatch(r"[0-9A-F]{40}|[0-9A-F]{64}", fingerprint):
        raise ValueError("must be a key's full fingerprint, as `gpg --show-keys FILE` prints it")
    return fingerprint


def _file_name(pattern: str) -> str:
    if not _FILE_NAME.match(pattern):
        raise ValueError(
            "must contain {message_id}, and may contain {account}, {day}, {service_level}, "
            "letters, digits and _.-"
        )
    return pattern


def _copy_command(arguments: tuple[str, ...]) -> tuple[str, ...]:
    if not any("{path}" in argument for argument in arguments[1:]) or any(
        "\0" in argument for argument in arguments
    ):
        raise ValueError(
            "must be a program and arguments with {path}:"
            ' ["rclone", "copyto", "--ignore-times", "{path}", "a:b/{name}"]'
        )
    return arguments


BookBy = Literal["camt.053", "camt.052", "camt.054", "mt940"]
Fingerprint = Annotated[str, AfterValidator(_fingerprint)]
TimeOfDay = Annotated[time, BeforeValidator(_clock)]
Name = Annotated[OneLine, Len(1, 70), AfterValidator(_named)]


RetentionDays = Annotated[int, Field(ge=30, le=36_500)]


class _Part(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True, defer_build=True)


class Bank(_Part):
    """The bank's identity in Holdfast, and its calendar."""

    id: OwnerId
    """The bank's id in Holdfast."""
    time_zone: Annotated[str, AfterValidator(_zone)]
    """The time zone of its days and times, such as `Europe/Berlin`."""
    holidays: Literal["TARGET"] | tuple[date, ...] = "TARGET"
    """Closing days other than weekends: the TARGET calendar, or a list of dates."""
    signing_key: Path = Path("bank.key")
    """The file of the key with which the connector signs its events."""
    by_hand: bool = False
    """
    Operators export payment files to their online banking, and add its statements. Excludes `[sftp]`,
    `[pgp]`, `payments.write_at` and `payments.every_seconds`.
    """

    def holidays_remaining(self, today: date) -> timedelta | None:
        """Return the time until the last listed holiday; None if there is no list that could run out."""
        return None if self.holidays == "TARGET" or not self.holidays else max(self.holidays) - today

    def holiday_warnings(self, today: date) -> Iterator[str]:
        """Yield a warning if the listed holidays end within 30 days."""
        remaining = self.holidays_remaining(today)
        if remaining is not None and remaining < timedelta(days=30):
            yield f"bank.holidays: the last one is {today + remaining}; add the next year's"


class Account(_Part):
    """
    One of your accounts at this bank, in one currency. A profile has up to 1,000.

    List an IBAN with several currencies once for each, and register each with `holdfast bank account add`.
    The first keeps the IBAN as its name and the others are `IBAN/CURRENCY`, so add new ones last.
    """

    id: Annotated[ExternalId, AfterValidator(check_iban)]
    """The IBAN or account number, as registered in Holdfast."""
    currency: CurrencyCode
    """The ISO 4217 code."""
    holder: Name
    """The holder's name, written as `Dbtr`."""
    bic: Annotated[str, Field(pattern=_BIC)] | None = None
    """The BIC in `DbtrAgt`; Swiss banks require it."""
    bank_code: Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9-]{0,34}$")] | None = None
    """The bank's national code in `DbtrAgt`, such as a sort code or routing number."""
    country: Annotated[str, AfterValidator(_country)] | None = None
    """The bank's country, which `bank_code` needs unless the account has an IBAN or a BIC."""
    book_by: BookBy | None = None
    """Overrides `statements.book_by` for this account."""
    mt940_id: ExternalId | None = None
    """MT940's field `:25:`, unless that is `id`, or the bank code and account number of a German IBAN."""

    @property
    def bank_country(self) -> str:
        return iban_country(self.id) or (self.bic or "")[4:6] or self.country or ""

    @property
    def domestic_script(self) -> str | None:
        """The script that this account's domestic payments need for names, unless that is Latin."""
        country, script = _DOMESTIC_SCRIPTS.get(self.currency, ("", None))
        return script if self.bank_country in (country, "") else None

    @model_validator(mode="after")
    def _check_bank_code(self) -> Self:
        if self.bank_code is None:
            return self
        if self.bank_country not in CLEARING_SYSTEMS:
            raise ValueError(
                f"bank_code needs a country with a clearing system: {', '.join(CLEARING_SYSTEMS)}"
            )
        if problem := find_bank_code_problem(self.bank_country, self.bank_code):
            raise ValueError(f"bank_code: {problem}")
        return self


class Payments(_Part):
    """How and when payment files are written."""

    version: Literal["pain.001.001.09", "pain.001.001.03"] = "pain.001.001.09"
    """The file format; the other one is `"pain.001.001.03"`."""
    initiating_party: Name
    """Your name in `InitgPty`."""
    customer_id: Annotated[OneLine, Len(1, 35)] | None = None
    """The id that the bank gave you, written as `InitgPty/Id/OrgId/Othr/Id`."""
    customer_id_scheme: Annotated[OneLine, Len(1, 35)] | None = None
    """That id's `SchmeNm`: `Cd` for an ISO code such as `BANK`, otherwise `Prtry`."""
    customer_id_issuer: Annotated[OneLine, Len(1, 35)] | None = None
    """That id's `Issr`."""
    customer_id_in_debtor: bool = False
    """Also write the id under `Dbtr`."""
    write_at: Annotated[tuple[TimeOfDay, ...], Len(1, 24)] = (time(14),)
    """The times of a business day at which files are written."""
    at_most: Annotated[PositiveInt, Field(le=100_000)] = 10_000
    """
    The most payments in a file, up to 100,000. A full file is written at once, except with `bank.by_hand`;
    there, set it to your online banking's limit.
    """
    every_seconds: PositiveInt | None = None
    """Write at this interval on every day, instead of at `write_at`."""
    cut_off: TimeOfDay = time(15)
    """From this time on, a file is for the next business day."""
    lead_days: Annotated[NonNegativeInt, Field(le=10, strict=True)] = 0
    """
    Business days added to `ReqdExctnDt` in the files of `service_level`, up to 10. Bacs needs 2: Monday's
    file pays on Wednesday.
    """
    batch_booking: bool | None = None
    """
    Ask for one debit per file (`BtchBookg`); never for instant payments. The default is `false` for SEPA,
    for euros without a service level and with `bank.by_hand`: single debits reveal an edited account or an
    omitted payment, though some banks charge for each. It is `true` for other schemes, which shorten a
    payment's id.
    """
    instant: bool = False
    """Send payments as SEPA Instant (`INST`); excludes `lead_days` and `local_instrument`."""
    service_level: Annotated[str, Field(pattern=r"^[A-Z]{4}$")] | None = "SEPA"
    """The scheme's four-letter code. Any other than `SEPA` applies to every payment."""
    local_instrument: Annotated[OneLine, Len(1, 35)] | None = None
    """`LclInstrm/Cd` in the files of `service_level`, such as `CCD`."""
    local_instrument_is_proprietary: bool = False
    """Write `local_instrument` as `Prtry` instead."""
    non_sepa: bool = True
    """Write the payments that SEPA cannot carry, in files of their own."""
    non_sepa_service_level: Annotated[str, Field(pattern=r"^[A-Z]{4}$"), AfterValidator(_not_sepa)] = "NURG"
    """The service level of those files. They have shared charges, and are never instant."""
    address: PostalAddress | None = None
    """
    Your address, with the fields of a seller's, such as `{ town = "Berlin", country = "DE" }`. A file with
    only SEPA payments within the EEA omits it.
    """
    require_addresses: bool = True
    """
    Refuse a payment abroad that lacks a needed address (`BE04`, `BE07`). Turn it off for a bank that adds
    addresses itself, or needs none.
    """
    require_domestic_addresses: bool = False
    """
    Require the payee's town and country at home too, as Fedwire, CHAPS and Swiss clearing do. Accounts
    without them must then be enrolled again.
    """
    characters: Literal["sepa", "any"] = "sepa"
    """
    Transliterate into the SEPA character set, so that `Иван` becomes `Ivan`. With `"any"`, names are
    written as enrolled, in payments abroad too. Domestic payments in China, Taiwan, Japan, South Korea,
    Russia, Belarus, Kazakhstan and Ukraine usually need that.
    """
    umlauts: Literal["german", "plain"] = "german"
    """
    `Mäkelä` becomes `Maekelae`, which Verification of Payee may not recognise abroad. With `"plain"` it
    becomes `Makela`.
    """
    guess_readings: bool = False
    """
    Guess the Latin spelling of Chinese, Japanese or Arabic names: `曾乐` becomes `CengLe`, though it may be
    Zeng Yue. Otherwise such a payout is refused, and a refund names its payee `NOTPROVIDED`.
    """
    text: Annotated[OneLine, Len(1, 100)] = "Payout"
    """A payout's remittance text, up to 100 characters."""
    plain_accounts: bool = False
    """Also pay accounts without an IBAN, by bank code and account number."""
    keep_payees_days: RetentionDays | None = None
    """Erase payees' names and accounts from the sent-file archive after so many days, at least 30."""

    @model_validator(mode="after")
    def _check_consistency(self) -> Self:
        if not self.customer_id and (
            self.customer_id_scheme or self.customer_id_issuer or self.customer_id_in_debtor
        ):
            raise ValueError(
                "customer_id_scheme, customer_id_issuer and customer_id_in_debtor need customer_id"
            )
        if self.local_instrument and (self.instant or self.local_instrument == "INST"):
            raise ValueError("local_instrument: leave it out for instant payments, and set instant = true")
        if self.lead_days and self.instant:
            raise ValueError("lead_days: leave it out for instant payments")
        return self


class Statements(_Part):
    """Which format entries are booked from, and how they are read."""

    book_by: BookBy = "camt.053"
    """The only [format](bank-files.md#statements) from which entries are booked."""
    every_business_day: bool = True
    """The bank sends a statement for a business day without entries too."""
    references: Annotated[tuple[Annotated[str, AfterValidator(_expression)], ...], Len(0, 32)] = ()
    """
    Up to 32 patterns of [payment references](../operate/banks.md#payment-references), in capital letters
    without spaces. A match is spelled like its pattern, so list each spelling that shops use: orders such
    as `ACME 100001` need `ACME[0-9]{6}`. A pattern that allows a separator anywhere, such as `[A-Z0-9-]+`,
    matches only exactly.
    """
    ignore_separators: bool = False
    """Read `ACME 100001` as `ACME-100001`. It is off because an order may be registered with the space."""
    charge_codes: tuple[str, ...] = ()
    """
    The bank's own codes for charges, of an entry or of its transaction. For MT940, give the type, or the
    type and the German code: `"NMSC+805"`.
    """
    interest_codes: tuple[str, ...] = ()
    """The bank's own codes for interest, in the same form."""
    mt940_encoding: Annotated[str, AfterValidator(_encoding)] | None = None
    """
    The encoding of MT940 files, such as `cp1250`. A file in any other is then refused, unless it begins
    with UTF-8's byte order mark. By default each line is read as UTF-8, or else as Windows-1252. UTF-16 is
    refused.
    """
    keep_payers_days: PositiveInt = 400
    """Erase the payer's name and account from settled entries after so many days."""
    keep_texts_days: RetentionDays | None = None
    """Erase their text after so many days, at least 30."""


class Folders(_Part):
    """The connector's folders."""

    out: Path = Path("out")
    """Payment files for the bank, unless there is `[sftp]`."""
    incoming: Annotated[Path, Field(alias="in")] = Path("in")
    """The bank's files and providers' reports."""
    done: Path = Path("done")
    """Files that have been read."""
    refused: Path = Path("refused")
    """Files that could not be read, each with its reason."""
    kept: Path = Path("kept")
    """
    The sent-file archive, which [prevents double payments](../operate/connector.md#back-up-the-connector).
    """
    copy_command: Annotated[tuple[str, ...], AfterValidator(_copy_command)] | None = None
    """
    A program and its arguments that [copy](../operate/connector.md#copy-kept-off-the-machine) the file
    `{path}` of `kept` to `{name}` on another machine. Uploads wait for it.
    """
    name: Annotated[str, AfterValidator(_file_name)] = "{message_id}.xml"
    """
    A payment file's name. It needs `{message_id}`, and may have `{account}`, `{day}` and `{service_level}`.
    """
    settle_seconds: NonNegativeInt = 5
    """An incoming file is read once it has not changed for so long."""
    keep_done_days: RetentionDays | None = None
    """Delete files in `done` after so many days: at least 30, and longer than you keep database backups."""


class Sftp(_Part):
    """
    The bank's SFTP server, if the connector exchanges files with it directly.

    After refused logins the connector waits 5 minutes, then 2, 6 and 24 hours, so that the bank does not lock
    the account. A restart tries at once.
    """

    host: Annotated[str, Len(1, 253)]
    """The bank's server."""
    port: Annotated[PositiveInt, Field(le=65535)] = 22
    """Its port."""
    user: Annotated[str, Len(1, 128)]
    """Your login."""
    host_key: Annotated[str, Field(pattern=r"^[a-z0-9@.-]+ [A-Za-z0-9+/=]+$")]
    """The server's public key, as `"ssh-ed25519 AAAA…"`; no other is accepted."""
    key_file: Path | None = None
    """Your private key; this or `password_file` is required."""
    passphrase_file: Path | None = None
    """The file with that key's passphrase."""
    password_file: Path | None = None
    """The file with your password."""
    out: str = "out"
    """The server's folder for payment files."""
    incoming: Annotated[str, Field(alias="in")] = "in"
    """The server's folder with the bank's files."""
    every_seconds: PositiveInt = 60
    """
    How often that folder is listed. A file is downloaded once two listings show it unchanged, and then
    deleted on the server if that is allowed. It is read in order, one request at a time, so a server that
    streams a file or serves it only once works too.
    """
    submit: Literal["rename", "direct"] = "rename"
    """
    Upload as `.MESSAGE-ID.xml.part` and rename, so that an interrupted upload usually continues. Choose
    `"direct"` if the server collects every closed upload, discards unknown names or forbids renaming. An
    interrupted upload then has an [unknown outcome](bank-files.md#upload-stages).
    """

    @model_validator(mode="after")
    def _has_a_credential(self) -> Self:
        if self.key_file is None and self.password_file is None:
            raise ValueError("needs key_file or password_file")
        return self


class Pgp(_Part):
    """The OpenPGP keys, if files to and from the bank are signed and encrypted."""

    key_file: Path
    """Your private keys; any of them decrypts. During a change of keys, keep the old and the new."""
    fingerprint: Fingerprint
    """The primary key that signs, as `gpg --show-keys FILE` prints it."""
    passphrase_file: Path | None = None
    """The file with their passphrase."""
    bank_key_file: Path
    """The bank's public keys; during a change, the old and the new."""
    bank_fingerprint: Fingerprint
    """The bank's primary key, to which payment files are encrypted."""
    bank_signers: tuple[Fingerprint, ...] | None = None
    """
    The keys that may sign the bank's files: `bank_fingerprint` unless set, and `[]` if the bank does not
    sign. Any other file is refused, except a card provider's report. Detached signatures are not read.
    """
    armor: bool = False
    """Write payment files as ASCII instead of binary."""

    @property
    def signers(self) -> tuple[str, ...]:
        return (self.bank_fingerprint,) if self.bank_signers is None else self.bank_signers

    @model_validator(mode="after")
    def _has_two_parties(self) -> Self:
        if self.fingerprint in (self.bank_fingerprint, *self.signers):
            raise ValueError("fingerprint is your own key, and cannot also be the bank's")
        return self


class Interface(_Part):
    """Where a payout worker on another machine reaches the connector, at `HOLDFAST_BANK_URL`'s port."""

    listen: str = "127.0.0.1"
    """The address on which the connector listens."""
    certificate: Path | None = None
    """The file of its TLS certificate."""
    certificate_key: Path | None = None
    """The file of that certificate's private key."""


class Profile(_Part):
    """A complete bank profile. Its own keys stand above the first section."""

    bank: Bank
    accounts: Annotated[tuple[Account, ...], Len(1, 1000)]
    payments: Payments
    statements: Statements = Statements()
    folders: Folders = Folders()
    sftp: Sftp | None = None
    pgp: Pgp | None = None
    interface: Interface = Interface()
    any_account: bool = False
    """For tests: also read the statements of accounts that are not listed."""

    @model_validator(mode="after")
    def _check_consistency(self) -> Self:
        keys = [(comparable(account.id), account.currency) for account in self.accounts]
        if len(set(keys)) != len(keys):
            raise ValueError("accounts: one is listed twice with the same currency")
        if self.payments.service_level == "SEPA" and not any(
            account.currency == "EUR" for account in self.accounts
        ):
            raise ValueError('payments.service_level: "SEPA" is for euros, and no account is in EUR')
        folders = [self.folders.out, self.folders.incoming, self.folders.done, self.folders.refused]
        if len({*folders, self.folders.kept}) != len(folders) + 1:
            raise ValueError("folders: two of them have the same path")
        return self

    @field_validator("payments")
    @classmethod
    def _ask_for_single_debits_by_hand(cls, payments: Payments, info: ValidationInfo) -> Payments:
        """An operator can edit a file before its upload, and one debit for the file would hide that."""
        bank = info.data.get("bank")
        if bank and bank.by_hand and payments.batch_booking is None:
            return payments.model_copy(update={"batch_booking": False})
        return payments

    @model_validator(mode="after")
    def _check_by_hand(self) -> Self:
        given = self.payments.model_fields_set
        contradicts = {
            "[sftp]": self.sftp is not None,
            "[pgp]": self.pgp is not None,
            "payments.write_at": "write_at" in given,
            "payments.every_seconds": self.payments.every_seconds is not None,
        }
        if self.bank.by_hand and (keys := [key for key, is_set in contradicts.items() if is_set]):
            raise ValueError(
                "bank.by_hand: a file is written when an operator takes it, and goes to the bank as it is;"
                f" remove {' and '.join(keys)}"
            )
        return self

    @property
    def days(self) -> BankDays:
        holidays = None if self.bank.holidays == "TARGET" else frozenset(self.bank.holidays)
        return BankDays(ZoneInfo(self.bank.time_zone), self.payments.cut_off, holidays)

    @property
    def statement_calendar(self) -> StatementCalendar:
        return StatementCalendar(self.days.holidays, every_business_day=self.statements.every_business_day)

    def warnings(self) -> Iterator[str]:
        """Yield what is valid, but likely to make the bank refuse or hold payments."""
        for number, account in enumerate(self.accounts):
            if account.bank_country in ("CH", "LI") and not (account.bic or account.bank_code):
                yield f"accounts.{number}.bic: Swiss banks refuse a payment file without their BIC"
        yield from self._swiss_address_warnings()
        yield from self._austrian_schema_warnings()
        terms = self.payments
        if self.bank.by_hand and "at_most" not in terms.model_fields_set:
            yield "payments.at_most: set it to your online banking's limit of payments in a file"
        is_german = {account.bank_country for account in self.accounts} <= {"AT", "CH", "DE", "LI"}
        if terms.characters != "sepa":
            return
        domestic_scripts = {account.domestic_script for account in self.accounts}
        if scripts := sorted(filter(None, domestic_scripts)):
            yield (
                f"payments.characters: domestic payments usually need names in {' or '.join(scripts)},"
                ' but only Latin letters are written, and the seller page accepts no others; set it to "any"'
            )
        elif "umlauts" not in terms.model_fields_set and not is_german:
            yield (
                "payments.umlauts: Mäkelä is written as Maekelae, which the payee's bank may not recognise;"
                ' set it to "plain" for Makela, or to "german"'
            )

    def _swiss_address_warnings(self) -> Iterator[str]:
        # Euros go by SEPA, which does not need the payee's address.
        if not any(
            account.bank_country in ("CH", "LI") and account.currency != "EUR" for account in self.accounts
        ):
            return
        for key in ("require_domestic_addresses", "require_addresses"):
            if not getattr(self.payments, key):
                yield (
                    f"payments.{key}: Swiss banks refuse a payment outside SEPA without the payee's town and"
                    " country; set it to true before sellers enrol, because an account cannot be changed"
                )

    def _austrian_schema_warnings(self) -> Iterator[str]:
        """Warn of what the schemas pain.001.001.09.austrian.005 and .03.austrian.004 refuse."""
        terms = self.payments
        if not any(account.bank_country == "AT" and account.currency == "EUR" for account in self.accounts):
            return
        remedy = 'require_addresses = false, non_sepa = false and version = "pain.001.001.09"'
        if terms.address is not None:
            yield (
                "payments.address: Austria's schema has no such address under Dbtr, so one payment outside"
                " the EEA, as to Switzerland, fails its whole file; remove it, and to pay the SEPA countries"
                f" outside the EEA, set {remedy}"
            )
        elif not terms.require_addresses and (terms.non_sepa or terms.version == "pain.001.001.03"):
            yield (
                "payments.require_addresses: Austria's schema has no payments outside SEPA, and its version"
                f" .03 no structured address of a payee; set it to true, or set {remedy}"
            )

    def account(self, number: str | None, currency: str) -> Account | None:
        """Return the account with this number, or the first in the currency if no number is given.

        If several accounts have the number, return the one in this currency, or else the first.
        """
        if not number:
            return next((account for account in self.accounts if account.currency == currency), None)
        key = comparable(number)
        matching = [
            account
            for account in self.accounts
            if key in (comparable(account.id), comparable(f"{account.id}/{account.currency}"))
        ]
        return next(
            (account for account in matching if account.currency == currency), next(iter(matching), None)
        )

    def registered_id(self, account: Account) -> str:
        """Return an account's id in Holdfast: `NUMBER`, or `NUMBER/USD` for an additional currency."""
        first = next(listed for listed in self.accounts if comparable(listed.id) == comparable(account.id))
        return account.id if first.currency == account.currency else f"{account.id}/{account.currency}"


def read_profile(path: Path) -> Profile:
    """Read a profile; relative paths in it start at its folder.

    Raises:
        BadProfile: with one message per mistake.
    """
    try:
        content = tomllib.loads(read_text(path))
    except OSError as error:
        raise BadProfile([f"{path}: {error.strerror or error}"]) from None
    except (tomllib.TOMLDecodeError, BadText) as error:
        raise BadProfile([f"{path}: {error}"]) from None
    try:
        profile = Profile.model_validate(content)
    except ValidationError as error:
        raise BadProfile([*_messages(error)]) from None
    return _at(profile, path.resolve().parent)


def _messages(error: ValidationError) -> Iterator[str]:
    for problem in error.errors(include_input=False, include_url=False):
        place = ".".join(str(part) for part in problem["loc"])
        yield f"{place}: {problem['msg']}" if place else str(problem["msg"])


def _at(profile: Profile, folder: Path) -> Profile:
    """Return the profile with absolute paths."""

    def absolute(part: _Part) -> dict[str, Any]:
        settings = {name: getattr(part, name) for name in type(part).model_fields}
        return {name: folder / value for name, value in settings.items() if isinstance(value, Path)}

    parts = {name: getattr(profile, name) for name in ("bank", "folders", "sftp", "pgp", "interface")}
    changed = {
        name: part.model_copy(update=absolute(part)) for name, part in parts.items() if part is not None
    }
    return profile.model_copy(update=changed)
