"""
Record a release's SQL statements, rows and reports before the next release changes them.

    DATABASE_URL=postgresql://… .local/venv/bin/python tests/integration/changing/record_release.py FOLDER

in a checkout of the release, on an empty database and without HOLDFAST_DATABASE_SCHEMA. It migrates that
database itself. Commit the folder.

`test_old_code_on_the_new_schema.py` replays the transcript on the next release's schema. In every later
release, `test_old_databases.py` opens the rows, and `test_filed_reports.py` requires the same reports. Those
are recorded in a temporary database beside that one, so the login must be a superuser.
"""

# ruff: noqa: E402 - the folders of the tests are named before anything is imported from them

import json
import os
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import UUID

_TESTS = Path(__file__).parents[2]
sys.path.insert(0, str(_TESTS.parent))

from sqlalchemy import Engine

from accounting.journal.postings import roll_up_postings
from infra.messaging.commands import InternalCommand
from infra.messaging.outbox import delete_published, lease_commands, lease_events, mark_published, postpone
from infra.postgres.deployment import ensure_day_length
from infra.postgres.migrate import migrate
from infra.postgres.revisions import current_revision
from infra.rabbitmq.messages import Delivery
from schemas.inbound import INBOUND, InvalidData
from schemas.outgoing import OUTGOING
from tests.integration.changing import filed_reports
from tests.integration.changing.record_filed_reports import record_daily_checks, record_filed_reports
from tests.integration.changing.releases import TRANSCRIPT, WORKLOAD_DATABASE
from tests.integration.changing.transcripts import Transcript, save, written_down
from tests.unit.schemas.schema_examples import an_event, parse_and_validate, valid_data
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.cards import notice_reported
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.harness import DAY_SECONDS, Harness, database_engine
from tests.workflow_support.passkeys import Device
from workers.messages import COMMANDS
from workers.relay import recorder
from workers.relay.reconciler import ask_for_returns, report_manual_reviews, sweep


def run_workload(engine: Engine) -> Transcript:
    """Run every kind of worker activity in one thread, and return its transcript."""
    with written_down(engine) as transcript:
        bank = ScriptedBank(submit=[PENDING, SETTLED, REJECTED, SETTLED], find=[SETTLED])
        harness = Harness(engine, bank=bank)
        with engine.begin() as connection:
            ensure_day_length(connection, DAY_SECONDS)
        shop = harness.a_shop(fee_bps=150)
        _orders(harness, shop)
        _withdrawals(harness, shop, bank)
        _recourse(harness, shop)
        _passkeys(harness)
        _notices(harness)
        _postponements(harness)
        _relay(harness, engine)
        harness.close()
    return transcript


def _pass_protection(harness: Harness, order: dict[str, Any], *, but_for: timedelta = timedelta()) -> None:
    """Move an order's holds into the past, by times that are written down with the rest."""
    due = datetime.now(UTC) + but_for
    harness.execute(
        "UPDATE holds SET release_at = :due, held_at = :due - (release_at - held_at)"
        " WHERE order_id = :order AND state <> 'released'",
        due=due,
        order=order["order_id"],
    )


def _orders(harness: Harness, shop: str) -> None:
    first = order_data(splits={"s-1": 10_000, "s-2": 5_000})
    second = order_data()
    third = order_data()
    harness.send_orders(order_paid(shop, first), order_paid(shop, second))
    # A repeat, other content for a known order, a taken bank reference, data that breaks the schema.
    harness.send_orders(
        order_paid(shop, first),
        order_paid(shop, second | {"buyer_id": "b-2"}),
        order_paid(shop, order_data(bank_reference=first["bank_reference"])),
        order_paid(shop, order_data() | {"amount": -1}),
    )
    # Credits before the order, after it, of another amount, and the same line with other content.
    harness.send_bank_events(bank_credited(credit_data(third)))
    harness.send_orders(order_paid(shop, third))
    line = credit_data(first)
    harness.send_bank_events(bank_credited(line), bank_credited(credit_data(second, amount=1)))
    harness.send_bank_events(bank_credited(line | {"amount": 3}))
    harness.fire_timers("match_credits")
    for order in (first, second, third):
        _pass_protection(harness, order, but_for=timedelta(seconds=60))
    harness.fire_timers("release_hold")
    _pass_protection(harness, first)
    harness.fire_timers("release_hold")
    # The credit that a due hold waited for.
    _pass_protection(harness, second)
    harness.fire_timers("release_hold")
    harness.send_bank_events(bank_credited(credit_data(second)))


def _withdrawals(harness: Harness, shop: str, bank: ScriptedBank) -> None:
    platform = harness.platform(shop)
    seller = harness.a_seller(platform)
    earned = order_data(splits={seller: 50_000})
    harness.send_orders(order_paid(shop, earned))
    harness.send_bank_events(bank_credited(credit_data(earned)))
    _pass_protection(harness, earned)
    harness.fire_timers("release_hold")
    harness.send_seller_requests(
        platform.changes_password(seller, old=WRONG_PASSWORD, new="another password")
    )
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    for amount, password in (
        (1_000, None),
        (2_000, None),
        (3_000, None),
        (4_000, WRONG_PASSWORD),
        (10**9, None),
    ):
        wrong = {} if password is None else {"password": password}
        harness.seller_withdraws(platform.withdraws(seller, amount, **wrong))
        harness.fire_timers("check_transfer")
    harness.seller_withdraws(platform.withdraws("nobody", 1))
    bank.sends_back(str(harness.value("SELECT end_to_end_id FROM transfers WHERE state = 'settled' LIMIT 1")))
    harness.collect_returns()


def _passkeys(harness: Harness) -> None:
    platform = harness.platform(harness.a_shop())
    first = Device()
    harness.execute("UPDATE shops SET require_passkey = true WHERE shop_id = :shop", shop=platform.shop)
    harness.send_seller_requests(platform.enrols("s-1", registers=first))
    harness.send_seller_requests(platform.enrols("s-1", destination_id="d-2"))
    harness.send_seller_requests(platform.sets_passkey("s-1", Device(), signed_by=first))


def _notices(harness: Harness) -> None:
    shop = harness.a_shop()
    provider = fresh("psp")
    harness.execute(
        "INSERT INTO providers (provider, shop_id, format) VALUES (:provider, :shop, 'generic')",
        provider=provider,
        shop=shop,
    )
    order = order_data(splits={"s-1": 6_000, "s-2": 4_000}, provider=provider, provider_reference=fresh("pi"))
    harness.send_buyer_requests(notice_reported(shop, order, "re-1", "refund refunded", 1_000))
    harness.send_orders(order_paid(shop, order))
    for minute, state in enumerate(("dispute open", "dispute won")):
        notice = notice_reported(shop, order, "dp-1", state, 4_000, shares={"s-2": 4_000}, minute=minute)
        harness.send_buyer_requests(notice)
    assert harness.value("SELECT count(*) FROM card_notices") == 3


def _postponements(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.execute(
        "UPDATE shops SET period_starts = 'delivery', postpone_days = 90 WHERE shop_id = :shop", shop=shop
    )
    harness.send_orders(order_paid(shop, order))
    harness.send_buyer_requests(order_postponed(shop, order, datetime.now(UTC) + timedelta(days=60)))
    assert "postponement.accepted" in {event.type for event in harness.emitted}


def _recourse(harness: Harness, shop: str) -> None:
    disputed = order_data()
    refunded = order_data()
    taken_back = order_data()
    for order in (disputed, refunded, taken_back):
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
    dispute_id = fresh("d")
    harness.send_buyer_requests(dispute_opened(shop, disputed, dispute_id=dispute_id))
    harness.send_buyer_requests(dispute_resolved(shop, dispute_id, {"s-1": 4_000}))
    harness.send_buyer_requests(refund_requested(shop, refunded, {"s-1": 2_500}))
    harness.send_buyer_requests(refund_requested(shop, refunded, {"s-1": (500, 0)}))
    harness.send_buyer_requests(refund_requested(shop, order_data(), {"s-1": 1}))
    harness.fire_timers("check_refund")
    for order in (disputed, refunded, taken_back):
        _pass_protection(harness, order)
    harness.fire_timers("release_hold")
    harness.send_bank_events(bank_debited(debit_data(taken_back)))
    harness.send_bank_events(bank_debited(debit_data(order_data())))
    harness.send_bank_events(bank_credited(credit_data(taken_back)))


def _relay(harness: Harness, engine: Engine) -> None:
    # What the relay takes over has to be older than the grace.
    time.sleep(2.5)
    with engine.begin() as connection:
        rows = lease_commands(connection, limit=1_000, lease_seconds=30, max_bytes=1 << 20)
        rows += lease_events(
            connection, limit=1_000, limit_per_shop=1_000, lease_seconds=30, max_bytes=1 << 20
        )
    with engine.begin() as connection:
        mark_published(connection, [row.outbox_id for row in rows[1:]])
        postpone(connection, [rows[0].outbox_id], base_seconds=0.5)
    with engine.begin() as connection:
        roll_up_postings(connection)
    with engine.begin() as connection:
        delete_published(connection, retention_seconds=1, limit=10)
    sweep(harness.transactions, grace_seconds=0.0, queue_depth=lambda _queue: 0, is_full=True)
    report_manual_reviews(harness.transactions, dispute_alarm_seconds=1)
    ask_for_returns(harness.transactions)
    stranger = Delivery("quarantine", "", "order.paid", b"{", headers={"holdfast-reason": "not_json"})
    recorder.record(harness.transactions, [stranger, stranger])


def _messages(revision: str) -> dict[str, Any]:
    """Return the messages that may be queued during an upgrade, and the event fields promised to shops."""
    return {
        "revision": revision,
        "events": [
            {"event": an_event(type_), "content_hash": _content_hash(type_)} for type_ in sorted(INBOUND)
        ],
        "commands": [
            {"type": name, "body": _a_command(command)} for name, command in sorted(COMMANDS.items())
        ],
        "outgoing": {
            type_: {
                "fields": model.model_json_schema(mode="serialization")["properties"],
                "required": [name for name, field in model.model_fields.items() if field.is_required()],
            }
            for type_, model in sorted(OUTGOING.items())
        },
    }


def _content_hash(type_: str) -> str:
    data = parse_and_validate(type_, valid_data(type_))
    assert not isinstance(data, InvalidData)
    return data.content_hash().hex()


def _a_command(command: type[InternalCommand]) -> dict[str, Any]:
    return {
        name: 2 if name == "tries" else [str(UUID(int=number)) for number in (1, 2)]
        for name in command.model_fields
    }


def main(folder: Path) -> None:
    url = os.environ["DATABASE_URL"]
    migrate(url)
    with database_engine(url) as engine:
        transcript = run_workload(engine)
        with engine.connect() as connection:
            revision = current_revision(connection)
    folder.mkdir(exist_ok=True)
    save(transcript, folder / TRANSCRIPT)
    filed_reports.save(folder / WORKLOAD_DATABASE, filed_reports.dump_database(url))
    (folder / "messages.json").write_text(json.dumps(_messages(revision), indent=1) + "\n")
    record_filed_reports(url, folder)
    record_daily_checks(url, folder)
    uses = sum(map(len, transcript.transactions))
    sys.stdout.write(f"revision {revision}: {uses} uses of {len(transcript.statements)} statements\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
