"""After retention has removed a 500-day-old history, duplicates have no effect and the audit still works."""

import gzip
import json
import re
import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from sqlalchemy import text

from accounting.actions.context import CommandSession
from holdfast.office.cards.commands import AddProvider
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.shops.event_commands import ReplayEvents
from infra.postgres.roles import GRANTS
from infra.settings import Settings
from schemas.inbound import INBOUND
from tests.integration.accounting.retention.retention_support import catch_up, failing, sign_chain
from tests.integration.command_support.proven import runner
from tests.workflow_support import cards
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    PASSWORD,
    WRONG_PASSWORD,
    an_event,
    bank_credited,
    bank_debited,
    credit_data,
    credit_requested,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_cancelled,
    order_data,
    order_delivered,
    order_paid,
    order_postponed,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.links import link_requested
from tests.workflow_support.passkeys import Device
from tests.workflow_support.schedules import allow_schedules
from tests.workflow_support.shop_costs import allow_costs
from tests.workflow_support.shops import HandlerShop
from tests.workflow_support.stepped_clock import stepped_clock
from tests.workflow_support.system import CHECKOUT
from workers.query.service.handlers import QueryTools, answer_questions
from workers.query.service.snapshots import Snapshots

_SETTINGS = {
    "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
    "HOLDFAST_RETAIN_EVENTS_DAYS": "30",
    "HOLDFAST_RETAIN_MESSAGES_DAYS": "30",
    "HOLDFAST_RETAIN_INBOX_DAYS": "400",
    "HOLDFAST_RETAIN_PASSWORD_ATTEMPTS_DAYS": "30",
}
_EFFECTS = (
    "postings",
    "payments",
    "holds",
    "bank_credits",
    "bank_debits",
    "bank_statements",
    "disputes",
    "refunds",
    "withdrawals",
    "transfers",
    "sellers",
    "destinations",
    "password_attempts",
    "settlements",
    "settlement_lines",
    "available_balances",
    "recorded_messages",
    "payout_schedules",
    "losses",
    "seller_credits",
    "card_notices",
)


class Shop(HandlerShop):
    """Sends events to their handlers, and remembers each with its first answers."""

    def __init__(self, harness):
        super().__init__(harness, prefix="OLD")
        self.sent = []

    def deliver(self, event):
        harness = self.harness
        type_ = event.envelope.type
        if type_ == "order.paid":
            return harness.send_orders(event)
        if type_.startswith(("bank.", "provider.")):
            return harness.send_bank_events(event)
        if type_.startswith("seller."):
            return harness.send_seller_requests(event)
        if type_ == "withdrawal.requested":
            return harness.seller_withdraws(event)
        if "request_id" not in event.envelope.data:
            return harness.send_buyer_requests(event)
        before = len(harness.emitted)
        snapshots = Snapshots(harness.engine, harness.engine, max_age_seconds=30)
        snapshots.look()
        answer_questions(QueryTools(harness.engine, harness.transactions, snapshots, 10_000), [event])
        return harness.emitted[before:]

    def send(self, *events):
        self.sent += [(event, self.deliver(event)) for event in events]

    def order(self, *, funded=True, **changes):
        order = order_data(**{"bank_reference": fresh("OLD")} | changes)
        self.send(order_paid(self.id, order), *([bank_credited(credit_data(order))] if funded else []))
        return order

    def question(self, type_, **data):
        return an_event(f"/shops/{self.id}", type_, {"request_id": fresh("q")} | data)


def _send_every_event_type(shop, clock):
    platform = shop.platform
    shop.send(platform.enrols("s-1"), platform.enrols("s-1", destination_id="d-2"))
    orders = SimpleNamespace(
        **{name: shop.order() for name in ("released", "resolved", "frozen", "reversed")}
    )
    orders.unpaid = shop.order(funded=False)
    cancelled = shop.order(funded=False)
    # Refused now, and acceptable later: only its inbox row keeps a repeat from being booked.
    shop.order(funded=False, provider="later", provider_reference="pi_1")
    shop.send(
        order_delivered(shop.id, orders.released),
        order_cancelled(shop.id, cancelled),
        refund_requested(shop.id, orders.released, {"s-1": 100}),
        dispute_resolved(shop.id, "d-open"),
        dispute_opened(shop.id, orders.frozen, dispute_id="d-open"),
        dispute_opened(shop.id, orders.resolved, dispute_id="d-1"),
        dispute_resolved(shop.id, "d-1", {"s-1": 200}),
        bank_debited(debit_data(orders.reversed)),
        statement_closed(statement_data("ACC", "2026-11-23", 0)),
        *map(cards.provider_settled, cards.parts_of("other", "po_1", [cards.line("fee", gross=-5)])),
    )
    _postpone_an_order(shop)
    execute(shop.harness, AddProvider(name="psp", shop=shop.id, format="generic"))
    card = shop.order(funded=False, provider="psp", provider_reference="pi_2")
    shop.send(
        cards.loss_assigned(shop.id, card, "dp_1", {"s-1": 100}), cards.loss_withdrawn(shop.id, card, "dp_1")
    )
    for state in ("dispute open", "dispute won"):
        shop.send(cards.notice_reported(shop.id, card, "dp_2", state, 1, occurred_at="2020-01-01T00:00:00Z"))
    clock.step(4 * DAY_SECONDS)
    shop.harness.fire_timers()
    allow_schedules(shop.harness, platform.shop)
    allow_costs(shop.harness, shop.id, credit_limit=10)
    execute(shop.harness, AddClawback(shop=shop.id, seller="s-1", amount="0.10 CNY", why="x"))
    shop.send(
        credit_requested(shop.id, "s-1", 10),
        link_requested(platform.shop, "s-1"),
        platform.withdraws("s-1", 1_000, withdrawal_id="w-1"),
        platform.withdraws("s-1", 1_000, withdrawal_id="w-refused", password=WRONG_PASSWORD),
        platform.sets_schedule("s-1"),
        platform.cancels_schedule("s-1"),
        platform.requests_reset("s-1"),
        platform.removes_destination("s-1", "d-2"),
        platform.verdict("s-1"),
        platform.changes_password("s-1", old=PASSWORD, new="another long password"),
        shop.question("balance.requested"),
        shop.question(
            "statement.requested",
            seller_id="s-1",
            **{"from": "2020-01-01T00:00:00Z", "to": "2020-01-02T00:00:00Z"},
        ),
        shop.question("order.status_requested", order_id=orders.released["order_id"]),
        shop.question("withdrawal.status_requested", withdrawal_id="w-1"),
        shop.question("events.requested", since="2020-01-01T00:00:00Z"),
    )
    shop.harness.fire_timers()
    _register_passkeys(shop)
    return orders


def _postpone_an_order(shop):
    other = fresh("shop")
    order = order_data()
    shop.harness.execute(
        "INSERT INTO shops (shop_id, protection_days, funding, fee_bps, period_starts, postpone_days)"
        " VALUES (:shop, 3, 'confirmed', 0, 'delivery', 730)",
        shop=other,
    )
    in_two_years = shop.harness.value("SELECT clock_timestamp() + interval '700 days'")
    shop.send(order_paid(other, order), order_postponed(other, order, in_two_years))
    assert [answer.type for answer in shop.sent[-1][1]] == ["postponement.accepted"]


def _register_passkeys(shop):
    shop.harness.execute("UPDATE shops SET require_passkey = true WHERE shop_id = :shop", shop=shop.id)
    platform = shop.platform
    first = Device()
    second = Device()
    enrolment = platform.enrols("s-2", registers=first)
    replacement = platform.sets_passkey("s-2", second, signed_by=first)
    # Refused now, and validly signed once the passkey is replaced.
    too_early = platform.enrols("s-2", destination_id="d-2", signed_by=second)
    shop.send(enrolment, too_early, replacement)
    assert [answer.data.get("reason") for _, [answer] in shop.sent[-3:]] == [None, "passkey_required", None]


@pytest.fixture(scope="module")
def old(database_url, tmp_path_factory):
    """A shop with every type of event 500 days ago, and one order of today."""
    with stepped_clock(database_url) as clock, database_engine(database_url) as engine:
        clock.run()
        clock.step(-500 * DAY_SECONDS)
        harness = Harness(engine)
        shop = Shop(harness)
        orders = _send_every_event_type(shop, clock)
        catch_up(harness)
        harness.execute("DELETE FROM outbox")
        clock.run()
        harness.execute("INSERT INTO providers VALUES ('later', :shop, 'generic')", shop=shop.id)
        orders.recent = harness.released_order(shop.id, bank_reference=fresh("OLD"))
        catch_up(harness)
        folder = tmp_path_factory.mktemp("archive")
        yield SimpleNamespace(harness=harness, shop=shop, orders=orders, folder=folder, runs=[])
        harness.close()


@pytest.fixture
def holdfast(old, database_url, monkeypatch, capsys):
    """The command, on the history after two runs of retention."""
    for name, value in (_SETTINGS | {"HOLDFAST_ARCHIVE_FOLDER": str(old.folder)}).items():
        monkeypatch.setenv(name, value)
    run = runner(monkeypatch, capsys)
    while len(old.runs) < 2:
        ran = run(database_url, "retention", "run", "--json")
        assert ran.exit_code == 0, ran.err + run(database_url, "audit").out[-3000:]
        old.runs.append(ran.json["tables"])
        sign_chain(old.harness)
    return lambda *arguments: run(database_url, *arguments)


def _failed(ran):
    return {check["name"]: check["examples"] for check in ran.json["checks"] if not check["ok"]}


def test_first_retention_run_archives_and_the_second_deletes(old, holdfast):
    first, second = old.runs
    assert (first["events"]["archived"], first["inbox"]["archived"]) == (6, 12)
    assert (first["signed_messages"]["archived"], first["password_attempts"]["archived"]) == (48, 2)
    for table, counts in first.items():
        assert counts["deleted"] == 0
        assert second[table] == {"archived": 0, "deleted": counts["archived"], "waiting": 0}
    files = {path.name.partition("-")[0]: gzip.decompress(path.read_bytes()) for path in old.folder.iterdir()}
    archived = {json.loads(line)["event_id"]: json.loads(line) for line in files["events"].splitlines()}
    for event in old.harness.emitted:
        if str(event.event_id) in archived:
            assert json.loads(archived[str(event.event_id)]["data"]) == event.data
    assert (
        old.harness.execute("SELECT FROM events WHERE CAST(event_id AS text) = ANY(:ids)", ids=[*archived])
        == []
    )
    assert old.orders.released["bank_reference"].encode() in files["signed_messages"]
    assert b'\\"sealed\\"' not in files["signed_messages"]


def test_audit_passes_after_retention(old, holdfast):
    ran = holdfast("audit", "--archive", str(old.folder), "--json")
    assert _failed(ran) == {}
    assert {"archive_files_match", "archives_were_signed"} <= {check["name"] for check in ran.json["checks"]}


def test_audit_reports_changed_missing_and_extra_archive_files(old, holdfast, tmp_path):
    folder = shutil.copytree(old.folder, tmp_path / "copy")
    changed, missing, *_ = sorted(folder.iterdir())
    changed.write_bytes(gzip.compress(gzip.decompress(changed.read_bytes()).replace(b"CNY", b"EUR")))
    missing.unlink()
    (folder / "more.jsonl.gz").write_bytes(b"")
    ran = holdfast("audit", "--archive", str(folder), "--json")
    assert (ran.exit_code, *_failed(ran)) == (1, "archive_files_match")
    assert set(_failed(ran)["archive_files_match"]) == {
        f"{changed.name} was changed",
        f"{missing.name} is missing",
        "more.jsonl.gz is no archive of this database",
    }


_CHAINED = "chained_records_are_unchanged"
_PERIODS = "archived_periods_are_unchanged"
_IS_OLD = "received_at < now() - interval '400 days'"
_BACKDATED = "UPDATE inbox SET received_at = received_at - interval '450 days' WHERE type = "


@pytest.mark.parametrize(
    ("statement", "check"),
    [
        (
            "DELETE FROM events WHERE type = 'order.held' AND occurred_at < now() - interval '400 days'",
            _CHAINED,
        ),
        ("DELETE FROM events WHERE type = 'hold.released'", _CHAINED),
        ("DELETE FROM events WHERE type = 'order.funded'", "every_fact_has_its_event"),
        ("DELETE FROM signed_messages", "events_have_their_messages"),
        (f"DELETE FROM inbox WHERE type = 'order.paid' AND NOT {_IS_OLD}", "effects_come_from_events"),
        ("DELETE FROM inbox WHERE type = 'bank.credited'", "lines_come_from_banks"),
        (f"DELETE FROM inbox WHERE type = 'order.paid' AND {_IS_OLD}", _PERIODS),
        ("DELETE FROM inbox WHERE type = 'seller.enrolled'", _PERIODS),
        ("DELETE FROM inbox WHERE type = 'notice.reported'", _PERIODS),
        ("DELETE FROM card_notices", "events_have_their_rows"),
        ("UPDATE card_notices SET outcome = 'lost'", "notices_were_signed"),
        ("DELETE FROM password_attempts WHERE purpose = 'withdrawal'", "withdrawals_had_one_password"),
        (f"UPDATE payments SET content_hash = sha256('other') WHERE {_IS_OLD}", _PERIODS),
        (f"UPDATE bank_credits SET received_at = '2020-01-01' WHERE NOT {_IS_OLD}", _PERIODS),
        (f"{_BACKDATED} 'order.paid' AND NOT {_IS_OLD}", "effects_come_from_events"),
        (f"{_BACKDATED} 'bank.credited'", "lines_come_from_banks"),
        ("DELETE FROM archives WHERE kind = 'password_attempts'", _CHAINED),
        ("UPDATE archives SET until = now() WHERE kind = 'inbox'", "archives_were_signed"),
        ("UPDATE archives SET places = replace(places, '0\"', '1\"') || ' '", "archives_were_signed"),
    ],
)
def test_audit_detects_tampering_with_unarchived_rows(old, holdfast, statement, check):
    with old.harness.engine.connect() as connection:
        assert failing(connection, check) == set()
        assert connection.execute(text(statement)).rowcount
        assert check in failing(connection, check)


def test_trace_and_event_queries_report_where_archived_history_begins(old, holdfast):
    def trace(order, *more):
        return holdfast("trace", "--shop", old.shop.id, "--order", order["order_id"], *more)

    traced = trace(old.orders.resolved, "--json").json
    assert traced["state"] == "released"
    assert {"order.held", "hold.released"} & {event["type"] for event in traced["events"]} == {"order.held"}
    assert "may be in archive files only" in trace(old.orders.resolved).out
    assert "archived_before" not in trace(old.orders.recent, "--json").json
    assert holdfast("trace", "--shop", old.shop.id, "--withdrawal", "w-refused").exit_code == 0

    types = ["order.held", "hold.released"]
    *events, answer = old.shop.deliver(
        old.shop.question("events.requested", since="2020-01-01T00:00:00Z", types=types)
    )
    age = datetime.now(UTC) - datetime.fromisoformat(answer.data["complete_from"])
    assert timedelta(days=30) <= age < timedelta(days=30, hours=1)
    of_orders = {(event.type, event.data["order_id"]) for event in events}
    assert ("order.held", old.orders.released["order_id"]) in of_orders
    assert ("hold.released", old.orders.released["order_id"]) not in of_orders
    assert ("hold.released", old.orders.recent["order_id"]) in of_orders


def test_runbook_command_finds_the_archived_events_that_a_replay_lacks(old, holdfast):
    def warning_since(day):
        check = ReplayEvents(shop=old.shop.id, dry_run=True, since=day)
        session = CommandSession(old.harness.engine, Settings.model_construct(), check.policy, "", "ada")
        return check.run(session).message

    assert "are archived" in warning_since("2020-01-01")
    assert warning_since(str(datetime.now(UTC).date() - timedelta(days=28))) == ""
    [command] = re.findall(r"zcat .*", (CHECKOUT / "docs/runbook.md").read_text())
    lines = subprocess.check_output(["sh", "-c", command.replace("acme", old.shop.id)]).splitlines()
    assert len(lines) == old.runs[1]["events"]["deleted"]
    assert all({"event_id", "type", "data"} <= json.loads(line).keys() for line in lines)


def test_repeated_event_of_any_type_has_no_effect_after_retention(old, holdfast):
    def effects():
        rows = " UNION ALL ".join(f"SELECT CAST(one AS text) FROM {table} AS one" for table in _EFFECTS)
        return sorted(row[0] for row in old.harness.execute(rows))

    assert {event.envelope.type for event, _ in old.shop.sent} == set(INBOUND), (
        "this file's history must send every inbound type"
    )
    before = effects()
    for event, first in old.shop.sent:
        again = old.shop.deliver(event)
        assert [event_again for event_again in again if event_again not in first] == [], event.envelope.type
        assert bool(again) == event.envelope.source.startswith("/shops/"), event.envelope.type
        assert effects() == before, event.envelope.type
    catch_up(old.harness)
    assert _failed(holdfast("audit", "--json")) == {}


def test_open_orders_and_disputes_can_be_finished_after_retention(old, holdfast):
    shop = old.shop
    orders = old.orders
    emitted = shop.deliver(refund_requested(shop.id, orders.frozen, {"s-1": 300}))
    emitted += shop.deliver(dispute_resolved(shop.id, "d-open", {"s-1": 400}))
    emitted += shop.deliver(bank_credited(credit_data(orders.unpaid)))
    emitted += shop.deliver(bank_debited(debit_data(orders.released)))
    emitted += old.harness.fire_timers()
    seen = {(event.type, event.data.get("order_id")) for event in emitted}
    assert {
        ("refund.settled", orders.frozen["order_id"]),
        ("hold.released", orders.frozen["order_id"]),
        ("hold.released", orders.unpaid["order_id"]),
        ("seller.debited", orders.released["order_id"]),
    } <= seen
    with old.harness.engine.connect() as connection:
        funded = "DELETE FROM events WHERE type = 'order.funded' AND data ->> 'order_id' = :order"
        connection.execute(text(funded), {"order": orders.unpaid["order_id"]})
        assert failing(connection, "every_fact_has_its_event") == {"every_fact_has_its_event"}
    catch_up(old.harness)
    assert _failed(holdfast("audit", "--json")) == {}


def test_no_role_may_write_archives_or_delete_evidence():
    for process, rights in GRANTS.items():
        assert rights.get("archives", "r") == "r", process
        assert not any(
            "d" in rights.get(table, "") for table in ("inbox", "signed_messages", "password_attempts")
        )
