"""Derives a form's fields from a command's typed options, and builds the command from what was typed."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum
from typing import Any, Final, assert_never, get_args, get_origin

from pydantic import AfterValidator, PlainValidator
from pydantic.fields import FieldInfo

from accounting.actions.command import BaseCommand
from accounting.actions.fields import (
    Argument,
    InputFile,
    Option,
    RawFile,
    ValidationContext,
    check_external_id,
    check_text,
)
from accounting.actions.form import Values, list_lines
from accounting.amounts import AMOUNT_HELP, Amount, check_currency, parse_amount
from accounting.errors import BadUsage
from holdfast.console.changes import Pairs
from holdfast.console.formats import capitalized, money, show_spaces, words

NO_LIMIT: Final = "none"
# As the inputs' `maxlength`.
MAX_TEXT_CHARACTERS: Final = 500
# Thousands separators count only before a point: `1,234` may mean a little over one.
_MAJOR: Final = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?|[0-9]{1,3}(?:,[0-9]{3}){1,6}\.[0-9]{1,20})")
_OPTION: Final = re.compile(r"(?<![\w-])(--[a-z][a-z0-9-]*)(?: [A-Z]{2,}\b)?")
# Parts of an option's help that apply only to the command line.
_SHELL_ONLY: Final = re.compile(
    r", as `[^`]*` (shows|lists) (it|them)|; also accepted as --\w+|; repeatable|, or - for stdin"
    rf"|; give the option once for each \w+|; required for amounts in minor units| ?{re.escape(AMOUNT_HELP)}"
)
_LABELS: Final = {
    "claim": "Clawback",
    "ed25519": "Public key",
    "fee_bps": "Fee (basis points)",
    "id_": "Id",
    "ids": "Message",
    "key_id": "Key",
    "line": "Entry",
    "lines": "Entries",
    "made": "The bank paid it",
    "parts": "Refund",
    "return_after_days": "Return surpluses after (days)",
    "return_limit": "Daily limit on returns",
    "unpaid_days": "Cancel unpaid orders after (days)",
    "why": "Reason",
}
# Their types let them be absent, but their commands do not.
_ALWAYS_ASKED: Final = ("why", "made", "none_in_transit", "file_count", "totals")
_HINTS: Final = {
    "all": "Each line of the settlement that is in review.",
    "claim": "The clawback's id.",
    "currency": "The code of the amounts' currency, such as EUR.",
    "why": "For the action log, and for whoever approves.",
}


class FieldKind(StrEnum):
    """How a field is entered."""

    TEXT = "text"
    NUMBER = "number"
    AMOUNT = "amount"
    """In major units of the form's currency."""
    FLAG = "flag"
    YES_OR_NO = "yes_or_no"
    CHOICE = "choice"
    CHOICES = "choices"
    """A checkbox for each choice."""
    LIST = "list"
    """One value on each line."""
    PARTS = "parts"
    """An amount for each choice."""
    FILE = "file"
    """Not offered: such a text file has a secret or an account, and stays on the operator's own machine."""
    UPLOAD = "upload"
    """A file that is passed on unchanged. Its value is its name."""


@dataclass(frozen=True, slots=True)
class Field:
    """A command's option as a form shows it; `name` is its parameter in links and forms."""

    option: str
    name: str
    label: str
    kind: FieldKind
    is_required: bool
    hint: str
    # Pairs of a value and its label.
    choices: Sequence[tuple[str, str]] = ()
    # It takes ids, in which every space counts: "o-1 " is another order than "o-1".
    is_exact: bool = False

    @property
    def inputs(self) -> list[str]:
        """The names of its inputs."""
        if self.kind in {FieldKind.CHOICES, FieldKind.PARTS}:
            return [f"{self.name}.{value}" for value, _ in self.choices]
        return [self.name]


def derive_fields(command: type[BaseCommand], labels: Mapping[str, str]) -> list[Field]:
    """Return a field for each option, the reason last; `labels` replaces the default labels, by option."""
    found = []
    for option, info in sorted(command.model_fields.items(), key=lambda item: item[0] == "why"):
        # A field without any declaration is no option.
        if not info.metadata:
            continue
        kind, choices = _kind_of(info.annotation)
        name = "entry" if option == "line" and "bank" in command.model_fields else option
        hint = _HINTS.get(option) or reword(_SHELL_ONLY.sub("", _spelling(info).help), command, labels)
        if re.fullmatch(r"(The|An?) (\w+'s id|statement entry|key id|file name)\.", hint):
            hint = ""
        is_required = info.is_required() or option in _ALWAYS_ASKED
        name = "id" if option == "ids" else name
        found.append(
            Field(
                option=option,
                name=name,
                label=_label(option, labels),
                kind=kind,
                is_required=is_required,
                hint=hint,
                choices=choices,
                is_exact=option != "why" and _is_exact(info),
            )
        )
    return found


def reword(text: str, command: type[BaseCommand], labels: Mapping[str, str]) -> str:
    """Replace command-line options in a help text or an error message with their labels in the form."""
    by_spelling = {
        spelling: _label(option, labels)
        for option, info in command.model_fields.items()
        if info.metadata
        for names in getattr(_spelling(info), "names", ()) or [f"--{option.replace('_', '-')}"]
        for spelling in names.split("/")
    }
    parts = text.split("`")
    parts[::2] = [
        _OPTION.sub(lambda found: f"“{by_spelling[found[1]]}”" if found[1] in by_spelling else found[0], part)
        for part in parts[::2]
    ]
    return "`".join(parts)


def _label(option: str, labels: Mapping[str, str]) -> str:
    return labels.get(option) or _LABELS.get(option) or capitalized(words(option))


def _spelling(info: FieldInfo) -> Option | Argument:
    return next(marker for marker in reversed(info.metadata) if isinstance(marker, Option | Argument))


def _types_in(annotation: Any) -> Iterator[type]:  # noqa: ANN401 - any type
    """Yield every class that an annotation mentions, such as `tuple` and `str` for `tuple[str, ...]`."""
    outer = get_origin(annotation) or annotation
    if isinstance(outer, type):
        yield outer
    for inner in get_args(annotation):
        yield from _types_in(inner)


def _markers_in(annotation: Any) -> Iterator[object]:  # noqa: ANN401 - any type
    yield from getattr(annotation, "__metadata__", ())
    for inner in get_args(annotation):
        yield from _markers_in(inner)


def _is_exact(info: FieldInfo) -> bool:
    """Whether an option is an id, or text without a validator, such as a file's name."""
    markers = [*info.metadata, *_markers_in(info.annotation)]
    validators = {marker.func for marker in markers if isinstance(marker, AfterValidator | PlainValidator)}
    if validators:
        return check_external_id in validators and check_text not in validators
    return str in _types_in(info.annotation)


def _kind_of(annotation: Any) -> tuple[FieldKind, Sequence[tuple[str, str]]]:  # noqa: ANN401 - any type
    types = [*_types_in(annotation)]
    is_many = list in types or tuple in types
    if enums := [type_ for type_ in types if issubclass(type_, Enum)]:
        choices = [(str(member.value), capitalized(words(str(member.value)))) for member in enums[0]]
        return FieldKind.CHOICES if is_many else FieldKind.CHOICE, choices
    if annotation is bool:
        return FieldKind.FLAG, ()
    if bool in types:
        return FieldKind.YES_OR_NO, (("yes", "Yes"), ("no", "No"))
    kinds: Mapping[type, FieldKind] = {
        Mapping: FieldKind.PARTS,
        list: FieldKind.LIST,
        tuple: FieldKind.LIST,
        Amount: FieldKind.AMOUNT,
        InputFile: FieldKind.FILE,
        RawFile: FieldKind.UPLOAD,
        int: FieldKind.NUMBER,
    }
    return next((kind for type_, kind in kinds.items() if type_ in types), FieldKind.TEXT), ()


def read_typed(field: Field, typed: Values) -> str:
    """Return a field's text. A page of its own may send a list as checkboxes, each named `FIELD.VALUE`."""
    prefix = f"{field.name}."
    ticked = [name.removeprefix(prefix) for name in typed if name.startswith(prefix)]
    if ticked and field.kind is FieldKind.LIST:
        return "\n".join(ticked)
    text = typed.get(field.name, "")
    return text if field.is_exact else text.strip()


def describe_spaces(fields: Sequence[Field], values: Values) -> str:
    """Return a sentence about the first id with a space at its start or end, which a copy may have added."""
    for field in fields:
        for id_ in list_lines(values.get(field.name, "")) if field.is_exact else ():
            if id_ != id_.strip():
                return f"The spaces in {show_spaces(id_)} count as part of it."
    return ""


def build_command(
    command: type[BaseCommand],
    fields: Sequence[Field],
    values: Values,
    currency: str,
    uploads: Sequence[RawFile] = (),
) -> tuple[BaseCommand, Pairs]:
    """
    Build a command from a form's values; return it with those values as they were understood.

    Raises:
        BadUsage: a value is missing or invalid. The message names the field by its label.
    """
    content: dict[str, object] = {}
    shown = []
    for field in fields:
        if not any(values.get(name) for name in field.inputs):
            if field.is_required:
                raise BadUsage(f"{field.label}: fill it in.")
            continue
        if field.kind is FieldKind.TEXT and len(values[field.name]) > MAX_TEXT_CHARACTERS:
            raise BadUsage(f"{field.label}: shorten it to {MAX_TEXT_CHARACTERS} characters.")
        try:
            content[field.option], text = _read(field, values, currency)
        except ValueError as error:
            raise BadUsage(f"{field.label} in {currency or 'no currency'}: {error}.") from None
        shown.append((field.label, text))
    source = ValidationContext({upload.name: upload.text for upload in uploads})
    try:
        return command.decode(content, why=str(content.pop("why")), source=source), shown
    except BadUsage as error:
        message = str(error).removeprefix(f"`{command.policy.name}`: ")
        option, _, cause = message.partition(": ")
        labels = {field.option: field.label for field in fields}
        raise BadUsage(f"{labels[option]}: {cause}" if option in labels else message) from None


def _read(field: Field, values: Values, currency: str) -> tuple[object, str]:
    """Return a filled-in field as the command's option, and as text for the operator to confirm."""
    text = values.get(field.name, "")
    labels = dict(field.choices)
    inputs = {value: values.get(f"{field.name}.{value}") for value in labels}
    given = {value: typed for value, typed in inputs.items() if typed}
    read: tuple[object, str]
    match field.kind:
        case FieldKind.AMOUNT if text.lower() == NO_LIMIT:
            read = NO_LIMIT, "Not set"
        case FieldKind.AMOUNT:
            amount = _read_amount(text, currency)
            read = str(amount), money(amount.minor, currency)
        case FieldKind.PARTS:
            amounts = {seller: _read_amount(typed, currency) for seller, typed in given.items()}
            parts = {seller: amount for seller, amount in amounts.items() if amount.minor}
            read = (
                [f"{seller}={amount}" for seller, amount in parts.items()],
                ", ".join(
                    f"{money(amount.minor, currency)} from {show_spaces(seller)}"
                    for seller, amount in amounts.items()
                ),
            )
        case FieldKind.FLAG:
            read = True, "Yes"
        case FieldKind.YES_OR_NO:
            read = {"yes": True, "no": False}.get(text, text), labels.get(text, text)
        case FieldKind.CHOICES:
            read = [*given], ", ".join(labels[value] for value in given)
        case FieldKind.LIST:
            lines = text.splitlines()
            items = [*filter(None, lines if field.is_exact else map(str.strip, lines))]
            read = items, ", ".join(map(show_spaces, items))
        case FieldKind.TEXT | FieldKind.NUMBER | FieldKind.CHOICE | FieldKind.FILE | FieldKind.UPLOAD:
            read = text, labels.get(text, show_spaces(text) if field.is_exact else text)
        case _:
            assert_never(field.kind)
    return read


def _read_amount(typed: str, currency: str) -> Amount:
    number = typed.removesuffix(currency).rstrip()
    if not _MAJOR.fullmatch(number):
        raise ValueError("write it like 10.50, with a point before the decimals")
    # The command knows whether it accepts zero.
    return parse_amount(f"{number.replace(',', '')} {check_currency(currency)}", minimum=0)
