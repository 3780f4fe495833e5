"""The forms that the commands declare, by the name in their URL."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from accounting.actions.command import BaseCommand
from accounting.actions.form import Form
from holdfast.approvals.catalogue import all_commands
from holdfast.command_names import current_name
from holdfast.console.forms.fields import Field, FieldKind, derive_fields, reword


@dataclass(frozen=True, kw_only=True)
class CommandForm(Form):
    """A form together with the command that declares it."""

    kind: type[BaseCommand]

    @property
    def command(self) -> str:
        return current_name(self.kind.policy.name)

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
                form = CommandForm(**vars(declared), kind=kind)
                name = form.name or form.command.replace(" ", "-")
                if forms.setdefault(name, form) is not form:
                    raise TypeError(f"two forms are named `{name}`: give one of them another `name`")
    return forms


FORMS: Final = _collect_forms()
