"""What the approver of a returned credit's outcome is shown."""

from collections.abc import Iterator

from accounting.actions.review import Proposed, Record, make_record
from holdfast.office.shared_records import describe_instruction
from infra.postgres import tables


def read_returns(about: Proposed) -> Iterator[Record]:
    entry = {"bank_id": about.options["bank"], "statement_line": about.options["line"]}
    for credit in about.rows(tables.bank_credits, **entry):
        for sent in about.rows(tables.credit_returns, credit_id=credit.credit_id):
            yield make_record("Return", *describe_instruction(sent))
