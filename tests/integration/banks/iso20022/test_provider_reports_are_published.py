"""The connector turns a provider's report into events once, whatever is repeated or interrupted."""

import pytest

from infra import failpoints
from infra.postgres.revisions import PREVIOUS_REVISION
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.iso_connector import publish, shown
from tests.workflow_support.provider_reports import GENERIC, STRIPE, payments


def test_a_report_is_listed_and_published_once(connector):
    connector.receive("cards_1.csv", STRIPE.encode())
    assert not shown(connector, "cards_1.csv")["settlements"][0]["published"]
    [event] = publish(connector)
    assert (event.type, event.data["provider"], event.data["net"]) == ("provider.settled", "cards", 115274)
    file = shown(connector, "cards_1.csv")
    assert (file["state"], file["statements"], file["entries"]) == ("read", 1, 6)
    assert file["settlements"] == [
        {
            "provider": "cards",
            "settlement_id": "po_1",
            "currency": "EUR",
            "net": 115274,
            "lines": 6,
            "published": True,
        }
    ]

    connector.receive("cards_2.csv", STRIPE.encode())
    connector.receive("cards_3.csv", STRIPE.encode("utf-16"))
    assert publish(connector) == []
    assert "all of its settlements were read before" in shown(connector, "cards_3.csv")["sentence"]


def test_a_misnamed_report_can_be_delivered_again(connector):
    connector.receive("crads_1.csv", STRIPE.encode())
    connector.receive("cards_1.csv", STRIPE.encode())
    assert [event.data["provider"] for event in publish(connector)] == ["crads", "cards"]


def test_one_bad_row_refuses_the_whole_report(connector):
    connector.receive("report.csv", (payments(100) + "cards,s-2,x,payment,p,5,1,5,EUR").encode())
    assert publish(connector) == []
    file = shown(connector, "report.csv")
    assert (file["state"], file["sentence"]) == ("refused", "line 102: net: 5 is not gross 5 less fee 1")


@pytest.mark.parametrize("place", ["statements: read", "statements: booked", "statements: archived"])
def test_each_report_entry_is_published_once_after_a_crash(connector, monkeypatch, place):
    def crash(reached):
        if reached == place:
            raise SystemExit

    with monkeypatch.context() as patched:
        patched.setattr(failpoints, "_at_each", crash)
        with pytest.raises(SystemExit):
            connector.receive("report.csv", payments(1100).encode())
    connector.reader.read_new()
    lines = [line["line_id"] for event in publish(connector) for line in event.data["lines"]]
    assert sorted(lines) == sorted(f"l-{number}" for number in range(1100))
    assert [path.name for path in connector.profile.folders.done.iterdir()] == ["report.csv"]


def test_report_lost_in_a_restore_is_republished_with_the_same_ids(connector):
    connector.receive("cards_1.csv", STRIPE.encode())
    connector.receive("other.csv", GENERIC.encode())
    before = {event.id: event.data for event in publish(connector)}
    connector.forget_everything()
    connector.reader.start()
    assert len(before) == 2
    assert {event.id: event.data for event in publish(connector)} == before


def test_report_that_release_0_13_decoded_by_a_guess_is_read_again_after_a_restore(connector):
    with unfinalized(connector.engine, PREVIOUS_REVISION):
        connector.receive("old.csv", GENERIC.encode("utf-16-le"))
    connector.receive("cards_new.csv", STRIPE.encode("utf-16-le"))
    before = {event.id: event.data for event in publish(connector)}
    assert [data["net"] for data in before.values()] == [115274]
    assert "its encoding may be the cause" in shown(connector, "cards_new.csv")["sentence"]

    connector.forget_everything()
    connector.reader.start()
    assert {event.id: event.data for event in publish(connector)} == before


def test_stripe_export_that_hides_a_conversion_is_refused_unless_it_was_read_before(connector):
    export = STRIPE.replace("customer_facing_currency", "other")
    with unfinalized(connector.engine, PREVIOUS_REVISION):
        connector.receive("cards_old.csv", export.encode())
    connector.receive("cards_new.csv", export.replace("po_1", "po_2").encode())
    before = {event.id: event.data for event in publish(connector)}
    assert [data["settlement_id"] for data in before.values()] == ["po_1"]
    assert "lacks the columns customer_facing_currency" in shown(connector, "cards_new.csv")["sentence"]

    connector.forget_everything()
    connector.reader.start()
    assert {event.id: event.data for event in publish(connector)} == before
