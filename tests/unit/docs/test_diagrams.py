"""The diagrams are rendered from their sources, and show states, accounts, queues and tables that exist."""

import hashlib
import re
from pathlib import Path

import pytest

from infra.postgres.tables import metadata
from infra.rabbitmq.topology import WORK_QUEUES
from ledger.accounts import AccountKind
from ledger.postings import ACCOUNTS_OF
from ledger.states import HoldState, TransferState, WithdrawalState

FOLDER = Path(__file__).parents[3] / "docs" / "diagrams"


def arrows(name):
    return set(re.findall(r"(\w+) -> (\w+)", (FOLDER / f"{name}.dot").read_text()))


def boxes(name):
    return {box for arrow in arrows(name) for box in arrow} - {"start"}


@pytest.mark.parametrize("source", sorted(FOLDER.glob("*.dot")), ids=lambda path: path.stem)
def test_picture_is_rendered_from_its_current_source(source):
    digest = hashlib.sha256(source.read_bytes()).hexdigest()
    assert digest in source.with_suffix(".svg").read_text(), "run `make diagrams`"


def test_state_diagrams_show_every_state_that_a_shop_sees():
    assert boxes("hold") == set(HoldState)
    internal = {TransferState.READY, TransferState.SENDING}
    assert boxes("withdrawal") == {*WithdrawalState, *TransferState} - internal


def test_each_arrow_between_accounts_is_a_posting_from_debit_to_credit():
    cash = dict.fromkeys(("cash_in", "cash_out"), AccountKind.BANK_CASH)
    shown = {tuple(cash.get(box, box) for box in arrow) for arrow in arrows("money")}
    assert shown
    assert shown <= set(ACCOUNTS_OF.values())


def test_shown_tables_exist_and_every_work_queue_is_shown():
    assert "holds" in boxes("tables")
    assert boxes("tables") <= metadata.tables.keys()
    assert [queue for queue in WORK_QUEUES if queue not in (FOLDER / "processes.dot").read_text()] == []
