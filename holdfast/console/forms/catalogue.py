"""The forms that the commands declare, by the name in their URL."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from accounting.actions.command import BaseCommand
from accounting.actions.form import Form
from holdfast.approvals.catalogue import all_commands
from holdfast.command_names import current_name
from holdfast.console.formats import url
from holdfast.console.forms.fields import Field, FieldKind, derive_fields, reword


@dataclass(frozen=True, kw_only=True)
class CommandForm(Form):
    """A form together with the command that declares it."""

    kind: type[BaseCommand]
    declared: Form

    @property
    def command(self) -> str:
        return current_name(self.kind.policy.name)

    @property
    def slug(self) -> str:
        """The last part of its URL."""
        return self.name or self.command.replace(" ", "-")

    @property
    def fields(self) -> list[Field]:
        derived = derive_fields(self.kind, self.labels)
        return [
            field for field in derived if field.option not in self.omit and field.kind is not FieldKind.FILE
        ]

    @property
    def takes_upload(self) -> bool:
        return any(field.kind is FieldKind.UPLOAD for field in self.fields)

    @property
    def explanation(self) -> str:
        return self.text or self.reword(" ".join((self.kind.__doc__ or "").split()))

    def reword(self, text: str) -> str:
        return reword(text, self.kind, self.labels)


def _collect_forms() -> Mapping[str, CommandForm]:
    forms: dict[str, CommandForm] = {}
    for kind in all_commands().values():
        for declared in vars(kind).values():
            if isinstance(declared, Form):
                form = CommandForm(**vars(declared), kind=kind, declared=declared)
                if forms.setdefault(form.slug, form) is not form:
                    raise TypeError(f"two forms are named `{form.slug}`: give one of them another `name`")
    return forms


def _name_commands() -> Mapping[str, type[BaseCommand]]:
    commands: dict[str, type[BaseCommand]] = {}
    for form in FORMS.values():
        if commands.setdefault(form.kind.__name__, form.kind) is not form.kind:
            raise TypeError(f"two commands' classes are named `{form.kind.__name__}`: rename one of them")
    return commands


FORMS: Final = _collect_forms()
# By the name of their class, as templates refer to them.
COMMANDS_WITH_FORMS: Final = _name_commands()

# A command, or one of its forms if it has several.
type FormReference = type[BaseCommand] | Form


def find_form(reference: FormReference) -> CommandForm:
    declared = reference if isinstance(reference, Form) else reference.form
    [form] = (form for form in FORMS.values() if form.declared is declared)
    return form


def form_url(reference: FormReference, /, **values: object) -> str:
    """Link to a form, with some of its fields filled in."""
    return url(f"/actions/{find_form(reference).slug}", **values)
