"""The review of a form says what confirming it leads to, and changes nothing."""

import re

import pytest

from holdfast.approvals.checking import CheckRequest
from holdfast.cli.app import main
from tests.integration.holdfast.console.office import text_of
from tests.workflow_support.shops import HandlerShop

NOW = "It takes effect now."
PROPOSAL = "It becomes a proposal, which a second operator must approve."
CLAWBACK = "/actions/clawback?shop=lantern&seller=s-2"


def count_rows(office):
    tables = ("operator_actions", "postings", "claims", "bound_uses", "refunds", "outbox")
    return {table: office.harness.value(f"SELECT count(*) FROM {table}") for table in tables}


@pytest.mark.parametrize(
    ("who", "amount", "consequence"),
    [("ada", "1.00", NOW), ("ada", "900000.00", PROPOSAL), ("sam", "1.00", PROPOSAL)],
)
def test_review_says_whether_the_amount_or_the_role_needs_an_approver(
    request, office, who, amount, consequence
):
    before = count_rows(office)
    review = request.getfixturevalue(who).submit(CLAWBACK, amount=amount, currency="EUR", why="a secret")
    assert consequence in text_of(review)
    assert count_rows(office) == before


def test_review_of_a_stop_says_that_it_takes_effect(sam):
    assert NOW in text_of(sam.submit("/actions/pause", why="x"))


def test_review_refuses_a_refund_above_the_share(office, ada):
    shop = HandlerShop(office.harness, currency="EUR")
    order = shop.order(splits={"s-2": 60_00})
    path = f"/actions/refund-request?shop={shop.id}&order={order['order_id']}"
    review = ada.submit(path, refund="operators~70", why="x", **{"parts.s-2": "70.00"})
    assert review.status_code == 422
    problem = re.search(r'role="alert">(.*?)</p>', review.text)[1]
    assert problem == "Not refundable: the amount exceeds what is still held for seller s-2"


def test_review_leaves_no_value_and_no_listed_proposal(office, ada, monkeypatch, capsys):
    ada.submit(CLAWBACK, amount="1.00", currency="EUR", why="a secret")
    stored = (
        "SELECT count(*) FROM proposals AS p WHERE sealed IS NOT NULL OR CAST(p AS text) LIKE '%a secret%'"
    )
    assert office.harness.value(stored) == 0
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.ada.url)
    assert main(["proposal", "list", "--all"]) == 0
    assert "check" not in capsys.readouterr().out
    assert "check" not in ada.read("/approvals?state=decided").lower()


def test_review_admits_it_if_the_approvals_process_cannot_check(ada, monkeypatch):
    """The previous release's process, for one, refuses the request as unknown."""
    monkeypatch.setattr(CheckRequest, "of", classmethod(lambda cls, _command: cls.model_construct()))
    assert "has not checked this" in text_of(ada.submit(CLAWBACK, amount="1.00", currency="EUR", why="x"))
