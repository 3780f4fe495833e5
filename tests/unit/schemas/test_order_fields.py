"""Every field of `order.paid` is stored and shown. A failure names each file that still lacks it."""

import re
from dataclasses import fields
from pathlib import Path

import pytest

from holdfast.gateway import resources
from infra.postgres.tables import payments
from schemas.answers import OrderStatusReported
from schemas.one_pass import FastOrder
from schemas.order_paid import OrderPaid
from workers.payment.orders.store import ORDER_COLUMNS, NewPayment
from workers.query.records.order_content import OPTIONAL_CONTENT, REQUIRED_CONTENT
from workers.query.records.order_details import OrderDetails

_PAGE = "holdfast/office/history/templates/history.html"
# Readers show the id as the order's key, and the splits as its holds.
_NO_CONTENT = {"order_id", "splits"}
# The API shows the period as each hold's `release_at`; the console's timeline begins at the order's arrival.
_NOT_IN_THE_API = {"protection_days"}
_NOT_IN_THE_CONSOLE = {"paid_at"}


def _console_shows(column):
    page = (Path(__file__).parents[3] / _PAGE).read_text()
    [details] = re.findall(r'for payment in history\.states\.get\("payments".*?endfor', page, re.DOTALL)
    return re.search(rf"\bpayment\.{column}\b", details) is not None


def find_missing_places(name, *, is_required):
    column = ORDER_COLUMNS.get(name, name)
    published = resources.OrderDetails.model_fields | OrderStatusReported.model_fields
    stored = {
        "schemas/one_pass.py: add it to FastOrder": name in FastOrder.__struct_fields__,
        "infra/postgres/tables/orders.py: add its column to payments": column in payments.c,
    }
    shown = {
        "workers/query/records/order_content.py: add it to OrderContent": column
        in (REQUIRED_CONTENT if is_required or name == "protection_days" else OPTIONAL_CONTENT),
        "holdfast/gateway/resources.py: add it to OrderDetails": name in {*published, *_NOT_IN_THE_API},
        f"{_PAGE}: show it": name in _NOT_IN_THE_CONSOLE or _console_shows(column),
    }
    return [place for place, done in (stored if name in _NO_CONTENT else stored | shown).items() if not done]


@pytest.mark.parametrize(("name", "field"), OrderPaid.model_fields.items(), ids=OrderPaid.model_fields)
def test_every_order_field_is_stored_and_shown(name, field):
    missing = find_missing_places(name, is_required=field.is_required())
    assert not missing, "\n".join(missing)


def test_completeness_check_lists_the_five_files_that_lack_a_new_order_field():
    assert len(find_missing_places("gift_wrapping", is_required=False)) == 5


def test_order_fields_do_not_collide_with_columns_that_intake_fills():
    """
    If an order field had the name of such a column, intake would store its own value instead of
    the value that the shop sent.
    """
    shared = set(NewPayment.__struct_fields__) & OrderPaid.model_fields.keys()
    assert shared == {"order_id", "splits", "protection_days"}


def test_the_api_publishes_all_details_of_an_order():
    """
    The API copies only the fields that its response model declares, so a field missing from that
    model would be omitted without an error.
    """
    differing = {field.name for field in fields(OrderDetails)} ^ resources.OrderDetails.model_fields.keys()
    # The order's status has the first two.
    assert differing == {"amount_minor", "currency", *_NOT_IN_THE_API}
