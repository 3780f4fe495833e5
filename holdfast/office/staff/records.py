"""What the approver of a new operator is shown."""

from collections.abc import Iterator

from accounting.actions.review import Proposed, Record, make_record
from infra.postgres import tables


def read_operators(about: Proposed) -> Iterator[Record]:
    registered = about.rows(tables.operators, removed_at=None)
    yield make_record(
        "Operators now",
        *((operator.name, f"login {operator.login}: {', '.join(operator.roles)}") for operator in registered),
    )
