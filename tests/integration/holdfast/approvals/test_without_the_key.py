"""Evidence and exports that need the encryption key reach an operator who lacks it, and no one else."""

import json
from datetime import UTC, date, datetime

import pytest

from accounting.day_close.checks import DayOutcome
from accounting.day_close.store import DayRecord, DayRecordKind, write_record
from holdfast.office.shops.terms.commands import UpdateShop
from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.approvals.staff import KEY, is_stored, logged
from tests.workflow_support.commands import execute
from tests.workflow_support.events import DESTINATION
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.passkeys import Device

WHY = ("--why", "ticket 1")


@pytest.fixture(autouse=True)
def _no_key(staff, monkeypatch):
    """The `approvals` process of `staff` has read it already."""
    assert staff
    monkeypatch.delenv(KEY)


def test_any_operator_can_get_signed_safeguarding_evidence(staff, tmp_path):
    nothing = staff.run(staff.sam, "safeguarding", "--evidence", tmp_path)
    assert nothing.exit_code == 1
    assert "there are no records" in nothing.err
    common_fields = {
        "kind": DayRecordKind.SAFEGUARDING,
        "subject": "",
        "currency": "EUR",
        "statements": 1,
        "verdict": DayOutcome.OK,
    }
    with staff.harness.engine.begin() as connection:
        for day in (2, 3):
            content = {"requirement": 700, "resource": 700 + day}
            write_record(
                connection,
                DayRecord(**common_fields, day=date(2026, 3, day), difference_minor=day, content=content),
            )
    keys = tmp_path / "keys.json"
    keys.write_text(staff.run(staff.sam, "keys", "public", "--json").out)

    for options, day in (((), 3), (("--day", "2026-03-02"), 2)):
        manifest = staff.run(staff.sam, "safeguarding", "--evidence", tmp_path, *options, "--json").json[
            "text"
        ]
        assert staff.run(staff.sam, "safeguarding", "--verify", manifest, "--keys", keys).exit_code == 0
        [record] = json.loads((tmp_path / f"evidence-2026-03-0{day}.json").read_text())["safeguarding"]
        assert record["resource"] == 700 + day
    assert logged(staff, "evidence_signed") == [
        ("sam", "evidence-2026-03-03"),
        ("sam", "evidence-2026-03-02"),
    ]


def test_only_the_requester_of_an_approved_export_can_read_it(staff, monkeypatch):
    world = World(staff, "")
    shop = world.shop
    seller = world.seller()
    other = world.seller()

    def is_refused(who, whom=seller):
        ran = staff.run(who, "seller", "export", shop, whom)
        return (ran.exit_code, ran.out, "seller request-export" in ran.err) == (2, "", True)

    assert is_refused(staff.sam)
    number, approval = staff.propose(staff.sam, "seller", "request-export", shop, seller, *WHY)
    assert is_refused(staff.sam)
    assert "sam can run: holdfast seller export" in staff.run_printed(staff.ben, approval).out
    assert is_refused(staff.ben)
    assert is_refused(staff.sam, other)
    assert logged(staff, "seller_exported") == []

    exported = staff.run(staff.sam, "seller", "export", shop, seller).json
    assert exported["destinations"][0]["account"]["iban"] == DESTINATION["iban"]
    assert logged(staff, "seller_exported") == [("sam", f"{shop}/{seller}")]
    assert not is_stored(staff, DESTINATION["iban"])

    staff.harness.execute(
        "UPDATE operator_actions SET acted_at = now() - interval '73 hours' WHERE proposal_id = :id",
        id=number,
    )
    assert is_refused(staff.sam)
    monkeypatch.setenv(KEY, ENCRYPTION_KEY)
    with_key = staff.run(staff.sam, "seller", "export", shop, seller).json
    assert exported | {"exported_at": None} == with_key | {"exported_at": None}


def test_seller_details_and_export_show_when_a_passkey_was_registered(staff):
    world = World(staff, "")
    harness = staff.harness
    seller = (world.shop, world.seller())
    assert "passkey" not in staff.run(staff.sam, "seller", "show", *seller).out
    execute(harness, UpdateShop(shop=world.shop, require_passkey=True))
    harness.send_seller_requests(world.platform.sets_passkey(seller[1], Device()))
    set_at = harness.value("SELECT passkey_set_at FROM sellers WHERE shop_id = :shop", shop=world.shop)
    shown = f"{set_at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
    assert f"passkey registered at {shown}" in staff.run(staff.sam, "seller", "show", *seller).out

    harness.send_seller_requests(request := world.platform.requests_reset(seller[1]))
    options = ("--event", request.envelope.id, "--identity-check", "a call")
    number, _ = staff.propose(staff.ada, "seller", "reset-password", *seller, *options, *WHY)
    assert f"registered {shown}" in staff.run(staff.ben, "proposal", "show", number).out

    _, approval = staff.propose(staff.sam, "seller", "request-export", *seller, *WHY)
    staff.run_printed(staff.ben, approval)
    [enrolment] = staff.run(staff.sam, "seller", "export", *seller).json["enrolment"]
    assert datetime.fromisoformat(enrolment["passkey_set_at"]) == set_at
    assert "passkey_encrypted" not in enrolment
