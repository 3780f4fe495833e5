"""The records that a form's values name: their current figures, and the page that shows them."""

from dataclasses import replace
from typing import Final

from sqlalchemy import Connection

from accounting.actions.form import Figures, Form, Values
from holdfast.console.display import Subject, all_displays

_SUBJECTS: Final = sorted(
    (subject for display in all_displays() for subject in display.subjects), key=lambda subject: subject.rank
)
# Fields that say which record a form is about. The form shows those that its link gives as plain text.
IDENTIFIERS: Final = frozenset(name for subject in _SUBJECTS for name in subject.fixed)
# What an empty field means, where that widens the action.
IF_EMPTY: Final = {
    name: subject.if_empty for subject in _SUBJECTS for name in subject.named_by if subject.if_empty
}


def _named(values: Values) -> list[Subject]:
    return [subject for subject in _SUBJECTS if any(values.get(name) for name in subject.named_by)]


def read_figures(connection: Connection, form: Form, values: Values) -> Figures:
    """Return the form's own figures, with the facts of every record that the values name."""
    figures = form.figures(connection, values) if form.figures else Figures()
    if figures.is_complete:
        return figures
    facts = [
        fact for subject in _named(values) if subject.facts for fact in subject.facts(connection, values)
    ]
    return replace(figures, facts=[*facts, *figures.facts])


def page_about(form: Form, values: Values) -> str:
    """Link to the page on which a command's effect shows."""
    own_page = form.page if isinstance(form.page, str) else form.page(values)
    return own_page or next((subject.page(values) for subject in _named(values) if subject.page), "/")
