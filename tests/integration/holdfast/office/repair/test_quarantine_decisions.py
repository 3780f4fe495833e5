"""Operators inspect, replay or discard quarantined messages; each action is recorded."""

from collections.abc import Callable

import pytest
from sqlalchemy import Engine, text

from tests.integration.command_support.broker_access import take_all
from tests.integration.command_support.command_runs import Holdfast
from tests.integration.command_support.recorded_messages import HEADERS, a_message, record, rows
from tests.workflow_support.events import fresh

pytestmark = pytest.mark.usefixtures("topology")


def actions(engine: Engine, why: str) -> list[tuple[str, str, str]]:
    with engine.connect() as connection:
        found = connection.execute(
            text("""
                SELECT operator, action, subject FROM operator_actions
                WHERE reason = :why ORDER BY action_id
            """),
            {"why": why},
        )
        return [tuple(row) for row in found]


def test_quarantined_message_is_listed_and_shown_unchanged(cli: Holdfast, engine: Engine) -> None:
    text_message = a_message()
    raw_message = a_message(body=b"\xff\x00")
    record(engine, text_message, text_message, raw_message)
    [listed] = cli("quarantine", "list", "--reason", text_message.reason, "--json").json
    assert (listed["kind"], listed["times_seen"], listed["state"]) == ("quarantine", 2, "open")
    shown = cli("quarantine", "show", listed["id"], "--json").json
    assert shown["body"] == text_message.body.decode()
    assert shown["headers"] == HEADERS
    [raw] = rows(engine, raw_message.reason)
    assert cli("quarantine", "show", str(raw.record_id), "--json").json["body_base64"] == "/wA="
    assert cli("quarantine", "show", str(raw.record_id)).exit_code == 0


def test_replayed_message_reaches_its_original_queue_and_is_closed(
    cli: Holdfast, engine: Engine, broker_url: str
) -> None:
    message = a_message()
    why = fresh("why")
    record(engine, message)
    [row] = rows(engine, message.reason)
    take_all(broker_url, "payment.intake")
    ran = cli("quarantine", "replay", str(row.record_id), "--why", why, "--operator", "bo", "--json")
    assert ran.json == {"replayed": 1, "left_open": 0, "problems": []}
    [(method, properties, body)] = take_all(broker_url, "payment.intake")
    assert (method.exchange, method.routing_key, body) == ("holdfast.inbound", "order.paid", message.body)
    assert HEADERS.items() <= properties.headers.items()
    assert properties.content_type == message.content_type
    [after] = rows(engine, message.reason)
    assert after.state == "replayed"
    assert after.closed is True
    assert actions(engine, why) == [("bo", "message_replayed", str(row.record_id))]


def test_a_replayed_message_that_fails_again_is_open_again(cli: Holdfast, engine: Engine) -> None:
    message = a_message()
    record(engine, message)
    assert cli("quarantine", "replay", "--reason", message.reason, "--why", "x").exit_code == 0
    record(engine, message)
    [row] = rows(engine, message.reason)
    assert (row.state, row.times_seen) == ("open", 2)


def test_a_dead_letter_goes_back_to_its_work_queue(cli: Holdfast, engine: Engine, broker_url: str) -> None:
    message = a_message(
        kind="dead_letter",
        queue="escrow.hold",
        routing_key="escrow.hold",
        message_type="hold_funds",
        content_type="application/json",
        headers={"holdfast-exchange": "holdfast.deliver", "holdfast-attempt": 8},
    )
    record(engine, message)
    take_all(broker_url, "escrow.hold")
    assert cli("quarantine", "replay", "--reason", message.reason, "--why", "x").exit_code == 0
    [(_, properties, body)] = take_all(broker_url, "escrow.hold")
    assert (properties.type, body) == ("hold_funds", message.body)
    assert "holdfast-attempt" not in properties.headers


def test_bulk_replay_by_reason_covers_more_than_one_page(
    cli: Holdfast, engine: Engine, broker_url: str
) -> None:
    reason = fresh("reason")
    why = fresh("why")
    record(engine, *(a_message(reason=reason) for _ in range(150)))
    take_all(broker_url, "payment.intake")
    dry = cli("quarantine", "replay", "--reason", reason, "--why", why, "--dry-run", "--json")
    assert len(dry.json) == 150
    assert {row.state for row in rows(engine, reason)} == {"open"}
    assert take_all(broker_url, "payment.intake") == []
    assert actions(engine, why) == []
    assert cli("quarantine", "replay", "--reason", reason, "--why", why, "--json").json["replayed"] == 150
    assert len(take_all(broker_url, "payment.intake")) == 150
    assert {row.state for row in rows(engine, reason)} == {"replayed"}
    assert len(actions(engine, why)) == 150
    nothing = cli("quarantine", "replay", "--reason", reason, "--why", why, "--json")
    assert nothing.json["replayed"] == 0


def test_discarded_message_stays_discarded_when_it_arrives_again(cli: Holdfast, engine: Engine) -> None:
    message = a_message()
    why = fresh("why")
    record(engine, message)
    [row] = rows(engine, message.reason)
    discard = ("quarantine", "discard", str(row.record_id), "--why", why)
    assert cli(*discard).exit_code == 0
    record(engine, message)
    [after] = rows(engine, message.reason)
    assert (after.state, after.times_seen) == ("discarded", 2)
    again = cli(*discard)
    assert again.exit_code == 1
    assert "discarded, not open" in again.err
    assert actions(engine, why) == [("ada", "message_discarded", str(row.record_id))]


def test_one_wrong_id_among_several_changes_nothing(cli: Holdfast, engine: Engine) -> None:
    message = a_message()
    record(engine, message)
    [row] = rows(engine, message.reason)
    wrong = "00000000-0000-0000-0000-000000000009"
    ran = cli("quarantine", "discard", str(row.record_id), wrong, "--why", "x")
    assert ran.exit_code == 1
    assert ran.err.count("\n") == 1
    assert wrong in ran.err
    assert [row.state for row in rows(engine, message.reason)] == ["open"]


def test_quarantined_message_stays_open_if_the_broker_refuses_its_replay(
    cli: Holdfast,
    engine: Engine,
    make_vhost: Callable[[], str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """
    The broker refuses the message because the virtual host lacks Holdfast's exchanges. The error
    tells the operator to run `holdfast topology apply`.
    """
    message = a_message()
    why = fresh("why")
    record(engine, message)
    monkeypatch.setenv("HOLDFAST_BROKER_URL", make_vhost())
    monkeypatch.setenv("HOLDFAST_PUBLISH_TIMEOUT_SECONDS", "2")
    refused = cli("quarantine", "replay", "--reason", message.reason, "--why", why)
    assert refused.exit_code == 1
    assert "run `holdfast topology apply`" in refused.err
    assert [row.state for row in rows(engine, message.reason)] == ["open"]
    assert actions(engine, why) == []


def test_unreplayable_message_does_not_block_the_others(
    cli: Holdfast, engine: Engine, broker_url: str
) -> None:
    reason = fresh("reason")
    refused_event = a_message(reason=reason, queue="", exchange="holdfast.inbound", headers={})
    unencodable = a_message(reason=reason, content_type="x" * 300)
    record(engine, a_message(reason=reason), refused_event, unencodable)
    take_all(broker_url, "payment.intake")
    ran = cli("quarantine", "replay", "--reason", reason, "--why", "x", "--json")
    assert ran.exit_code == 1
    assert (ran.json["replayed"], ran.json["left_open"]) == (1, 2)
    assert ran.err.count("\n") == 1
    assert sorted(row.state for row in rows(engine, reason)) == ["open", "open", "replayed"]


def test_hostile_details_cannot_inject_lines_or_escapes_into_the_output(
    cli: Holdfast, engine: Engine
) -> None:
    message = a_message(detail="first\n\x1b[2Jsecond", headers={"webhook-id": "[bold]x\r\nforged"})
    record(engine, message)
    [row] = rows(engine, message.reason)
    for ran in (
        cli("quarantine", "list", "--reason", message.reason),
        cli("quarantine", "show", str(row.record_id)),
    ):
        assert "\x1b" not in ran.out
        assert "\nforged" not in ran.out
        assert "\nsecond" not in ran.out
