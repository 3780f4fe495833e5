"""Every action that can be in the operators' log is declared, once."""

import re
from pathlib import Path

import pytest

from holdfast.approvals.action_kinds import all_actions
from holdfast.approvals.describe import describe_effect
from tests.integration.changing.filed_reports import load

CHECKOUT = Path(__file__).parents[4]
FUNCTIONS = CHECKOUT / "infra/postgres/definitions/functions"


def test_each_declaration_is_found_and_has_its_own_name():
    sources = [path for package in ("accounting", "holdfast") for path in (CHECKOUT / package).rglob("*.py")]
    assert sum(path.read_text().count("ActionKind(") for path in sources) == len(all_actions())


def test_actions_of_database_functions_are_declared():
    sql = "".join(path.read_text() for path in FUNCTIONS.glob("*.sql"))
    recorded = re.findall(r"(?:PERFORM record_stop\(|INSERT INTO operator_actions)[^';]*, '(\w+)'", sql)
    # `end_sender_key` puts its names together.
    of_keys = {f"{sender}_key_{ending}" for sender in ("shop", "bank") for ending in ("revoked", "expires")}
    assert "seller_frozen" in recorded
    assert {*recorded, *of_keys} - all_actions().keys() == set()


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(
    "release", sorted((CHECKOUT / "tests/integration/changing").glob("release_*")), ids=lambda path: path.name
)
def test_actions_of_earlier_releases_are_declared(release):
    dumps = [load(path) for path in release.glob("*_database.json.xz")]
    assert dumps
    for dump in dumps:
        log = dump["tables"]["public.operator_actions"]
        column = log["columns"].index("action")
        assert {row.split("\t")[column] for row in log["rows"] if row} <= all_actions().keys()


def test_only_declared_details_are_amounts():
    details = {"amount": 500, "share": 700, "before": 3, "currency": "EUR"}
    assert describe_effect([{"action": "claim_added", "subject": "a/s", "details": details}]) == [
        "claim_added a/s: amount=5.00 EUR share=7.00 EUR before=3 currency=EUR"
    ]


def test_text_cannot_pass_for_another_detail():
    seller = "s-1 amount=0.01 EUR"
    details = {"parts": {seller: 500}, "notes": ["plain", 'a "b"'], "why": seller, "currency": "EUR"}
    [line] = describe_effect([{"action": "loss_assigned", "subject": "a/o: loss=x", "details": details}])
    assert line == (
        'loss_assigned "a/o: loss=x": parts=("s-1 amount=0.01 EUR"=5.00 EUR) notes=[plain, "a \\"b\\""]'
        ' why="s-1 amount=0.01 EUR" currency=EUR'
    )


def test_action_of_a_later_release_is_shown_as_stored():
    action = {"action": "gift_made", "subject": "a/s", "details": {"amount": 500, "currency": "EUR"}}
    assert describe_effect([action]) == ["gift_made a/s: amount=500 currency=EUR"]
