"""Formats values for the console's pages, and parses amounts that operators type."""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final
from urllib.parse import urlencode

from markupsafe import Markup

from accounting.amounts import check_currency, parse_amount
from holdfast.approvals.action_kinds import all_actions
from holdfast.console.display import all_displays
from holdfast.console.labels import LABELS, TONES
from infra.crypto.destinations import mask_iban
from infra.documents import printable
from ledger.money import format_minor
from schemas.currencies import CURRENCY_DIGITS
from schemas.reasons import Reason
from workers.payout.gate.decisions import GateReason

_MAJOR: Final = re.compile(r"[0-9]{1,20}(\.[0-9]{1,20})?")
_AMOUNT_IN_TEXT: Final = re.compile(r"(?<![\w.,])([1-9][0-9]{3,19})(?=(?:\.[0-9]+)? ([A-Z]{3})\b)")
_ACCOUNT_FIELD: Final = r"(?:\w+_)?(?:accounts?|account_key|account_number|iban)"
_HIDDEN_FIELD: Final = r"\w*(?:password|secret|sealed|token)\w*"
# A JSON member whose string value may be cut off by the end of the text.
_PRIVATE_MEMBER: Final = re.compile(
    rf'("(?:({_ACCOUNT_FIELD})|{_HIDDEN_FIELD})"\s*:\s*")((?:[^"\\]|\\.)*)', re.IGNORECASE
)
_ACCOUNT_IN_MESSAGE: Final = re.compile(
    r"(?<!\S)([a-z0-9-]{1,64}/)(\S+)(?=: -?[0-9])|\b(?!RF)[A-Z]{2}[0-9]{2}[A-Z0-9]{11,30}\b"
)
# A reason code as a clause of a command's message, with any field's name: `invalid_data: order_id: …`.
_CODES: Final = "|".join(code for code in (*Reason, *GateReason) if "_" in code)
_CODE_IN_MESSAGE: Final = re.compile(
    rf"(?:^|(?<=: ))(?:{_CODES})(?:: [a-z_]+(?=: ))?(?=[:;.]|$)", re.IGNORECASE
)
_MASKED: Final = re.compile(r"(\w{0,4}…\w{0,4})?")
_ROW_OR_CELL: Final = re.compile(r'<t([rdh])\b(?: scope="row")?(?: colspan="([0-9])")?')
# Stored names that the documentation has replaced.
_TERMS: Final = {"claim": "clawback", "claims": "clawbacks", "claimed": "clawed back", "bound": "limit"}


def number(amount_minor: int, currency: str) -> str:
    """Format an amount in major units with the currency's digits, such as `1,250.00`."""
    whole, point, fraction = format_minor(abs(amount_minor), CURRENCY_DIGITS.get(currency, 0)).partition(".")
    return f"{'-' if amount_minor < 0 else ''}{int(whole):,}{point}{fraction}"


def money(amount_minor: int | None, currency: str | None) -> str:
    return "" if amount_minor is None or currency is None else f"{number(amount_minor, currency)} {currency}"


def grouped(text: str) -> str:
    """Add thousands separators to the amounts in a sentence: `1250.00 EUR` becomes `1,250.00 EUR`."""
    return _AMOUNT_IN_TEXT.sub(
        lambda found: f"{int(found[1]):,}" if found[2] in CURRENCY_DIGITS else found[1], text
    )


def parse_major(typed: str, currency: str) -> int:
    """
    Return the minor units of an amount that was typed in major units, such as `10.50`.

    Raises:
        ValueError: it is no valid amount of the currency.
    """
    if not _MAJOR.fullmatch(typed):
        raise ValueError("write it like 10.50, with a point and without thousands separators")
    return parse_amount(f"{typed} {check_currency(currency)}").minor


def moment(instant: datetime | None, *, seconds: bool = False) -> str:
    return "" if instant is None else f"{instant.astimezone(UTC):%Y-%m-%d %H:%M{':%S' if seconds else ''}}"


def duration(seconds: float) -> str:
    """Format a length of time in its largest whole unit."""
    for unit, length in (("day", 86_400), ("hour", 3_600), ("minute", 60)):
        if seconds >= length:
            return counted(int(seconds // length), unit)
    return counted(max(0, int(seconds)), "second")


def age(instant: datetime) -> str:
    return duration((datetime.now(UTC) - instant).total_seconds())


def counted(count: int, singular: str, plural: str = "") -> str:
    return f"{count:,} {singular if count == 1 else plural or singular + 's'}"


def words(name: str | None) -> str:
    """Turn a stored name such as `claim_added` into words."""
    return " ".join(_TERMS.get(word, word) for word in re.split("[_ ]", name or ""))


def label(name: str | None, kind: str = "") -> str:
    """Return the display name of a stored state or name; `kind` is a key of some noun's `labels`."""
    of_kind = next((display.labels[kind] for display in all_displays() if kind in display.labels), {})
    return capitalized(of_kind.get(name or "") or LABELS.get(name or "") or words(name))


def action_label(name: str) -> str:
    """Return the display name of an operator action; the stored one, if only a later release knows it."""
    kind = all_actions().get(name)
    return capitalized(kind.label) if kind else name


def tone(state: str) -> str:
    """Return the CSS class of a state's badge."""
    return TONES.get(state, "")


def capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def with_code(text: str) -> Markup:
    """HTML-escape a message, put reason codes in words, and wrap `backquoted` parts in <code> tags."""
    parts = printable(text).split("`")
    parts[::2] = [_CODE_IN_MESSAGE.sub(lambda found: words(found[0]), part) for part in parts[::2]]
    return Markup().join(
        Markup("<code>{}</code>").format(part) if position % 2 else part
        for position, part in enumerate(parts)
    )


def labelled(rows: Markup, headings: Sequence[str]) -> Markup:
    """Give each cell of rendered rows its column's heading, which narrow screens show beside it."""
    column = 0

    def add_heading(tag: re.Match[str]) -> str:
        nonlocal column
        column = 0 if tag[1] == "r" else column + int(tag[2] or 1)
        if tag[1] != "d" or tag[2]:
            return tag[0]
        return Markup('<td data-label="{}"').format(headings[column - 1].rstrip("#"))

    return Markup(_ROW_OR_CELL.sub(add_heading, rows))  # noqa: S704 - `rows` is already escaped


def masked(account: object) -> str:
    """Mask an account number. Masking one that is masked already would leave only `…000`."""
    number = str(account or "")
    return number if _MASKED.fullmatch(number) else mask_iban(number)


def without_accounts(message: str) -> str:
    """Mask the accounts in one of Holdfast's own messages: IBANs, and `bank/number:` before an amount."""
    return _ACCOUNT_IN_MESSAGE.sub(lambda found: (found[1] or "") + masked(found[2] or found[0]), message)


def is_account_field(name: str) -> bool:
    return re.fullmatch(_ACCOUNT_FIELD, name) is not None


def redacted(body: str) -> str:
    """Mask the known account fields of a JSON text, and remove its passwords and encrypted parts."""
    return _PRIVATE_MEMBER.sub(lambda found: found[1] + (masked(found[3]) if found[2] else "[hidden]"), body)


def as_text(value: object) -> object:
    """Make control and direction characters visible, so that text from outside cannot disguise itself."""
    if value is None:
        return ""
    return printable(value) if isinstance(value, str) and not isinstance(value, Markup) else value


def show_spaces(id_: str) -> str:
    """Make the spaces of an id visible if a page would hide one, as in `o-1␣`."""
    return id_ if id_ == " ".join(id_.split()) else id_.replace(" ", "␣")


def url(path: str, /, **parameters: object) -> str:
    """Build a link. Ids go into the query, because they may contain slashes and dots."""
    query = urlencode({name: value for name, value in parameters.items() if value not in {None, ""}})
    return f"{path}?{query}" if query else path


def link_to(what: str, owner: str | None, id_: str) -> str:
    """Link to the page of a record; `owner` is its shop or bank, if it has one."""
    declared = (display.paths[what] for display in all_displays() if what in display.paths)
    path, owner_name = next(declared, (f"/{what}", "shop"))
    owner_query: Mapping[str, str | None] = {owner_name: owner} if owner_name else {}
    return url(path, **owner_query, id=id_)
