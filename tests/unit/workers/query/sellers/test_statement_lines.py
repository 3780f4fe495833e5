"""Every format of a seller's statement has all the fields of an entry."""

import re
from datetime import UTC, datetime
from pathlib import Path
from uuid import UUID

import pytest

from ledger.movements import MovementKind
from schemas.answers import Movement, NeutralMovement
from workers.query.sellers.balances import BREAKDOWN, SellerMovement
from workers.query.sellers.sales import Figures
from workers.query.sellers.seller_profile import _CSV_COLUMNS

CHECKOUT = Path(__file__).parents[5]
NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)
EVERY_FIGURE = Figures(*range(1, len(Figures._fields) + 1))
NAMES = set(
    SellerMovement(
        at=NOON,
        cause_id=UUID(int=1),
        kind=MovementKind.RELEASED,
        amount_minor=1,
        order_id="o",
        withdrawal_id="w",
        figures=EVERY_FIGURE,
    ).describe()
)


def test_statement_entry_omits_zero_figures():
    sale = Figures(orders=1, gross=100_00, fees=6_00, refunds=40_00)
    line = SellerMovement(
        at=NOON,
        cause_id=UUID(int=1),
        kind=MovementKind.RELEASED,
        amount_minor=54_00,
        order_id="o-1",
        withdrawal_id=None,
        figures=sale,
    )
    assert line.describe() == {
        "at": NOON,
        "kind": "released",
        "amount": 54_00,
        "order_id": "o-1",
        "withdrawal_id": None,
        "price": 100_00,
        "refunds": 40_00,
        "commission": 6_00,
    }


def test_api_models_have_the_fields_of_a_statement_entry():
    assert set(Movement.model_fields) == NAMES | {"balance"}
    assert set(NeutralMovement.model_fields) == NAMES - {"amount", "withdrawal_id"}


def test_the_csv_file_has_a_column_for_each_field():
    assert NAMES - set(_CSV_COLUMNS) == {"at"}  # as `booked_at`


@pytest.mark.parametrize("figure", BREAKDOWN)
def test_console_and_seller_page_templates_mention_each_amount_of_a_statement_entry(figure):
    console = (CHECKOUT / "holdfast/office/sellers/templates/statement.html").read_text()
    assert re.search(rf'"{figure.capitalize()}#".*for name in \([^)]*"{figure}"', console, re.DOTALL)
    assert (
        f't("statement.{figure}"' in (CHECKOUT / "holdfast/sellers/static/screens/statement.js").read_text()
    )
