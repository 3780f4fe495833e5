"""`holdfast audit` reads every row, also after an interruption, and records its result."""

import json
from contextlib import contextmanager
from datetime import UTC, datetime

import psycopg
import pytest

from accounting.audit import verification
from accounting.errors import CommandFailed
from holdfast.office.action_log import read_audits
from infra.keys.own import ensure_own_keys
from tests.integration.accounting.audit.signing_relay import a_relay
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import register_signers
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import wait_for_autovacuum
from workers.relay.anchor import extend_chain, sign_and_export_head

FLIP_A_SIGNATURE_BIT = "UPDATE chain_heads SET signature = set_bit(signature, 0, 1 - get_bit(signature, 0))"


@pytest.fixture(scope="module")
def books(engine):
    """A ledger with a finished order, a waiting settlement line and a signed hash chain."""
    harness = Harness(engine)
    with engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    harness.released_order(harness.a_shop())
    card_shop = CardShop(harness)
    card_shop.report(line("payment", card_shop.order_data()))
    with engine.begin() as connection:
        register_signers(connection)
    relay = a_relay(harness, None)
    wait_for_autovacuum(engine)
    extend_chain(relay)
    sign_and_export_head(relay)
    yield harness
    harness.close()


def tamper(books, statement):
    with begin_without_triggers(books.engine) as connection:
        connection.exec_driver_sql(statement)


def failed_checks(ran):
    return {check["name"] for check in ran.json["checks"] if not check["ok"]}


@contextmanager
def read_only(database_url):
    with psycopg.connect(database_url, autocommit=True) as owner:
        alter = f'ALTER DATABASE "{owner.info.dbname}"'
        owner.execute(f"{alter} SET default_transaction_read_only = on")
        try:
            yield
        finally:
            owner.execute(f"{alter} RESET default_transaction_read_only")


def interrupt_an_audit(holdfast, monkeypatch):
    def break_off(_connection):
        raise CommandFailed("the terminal was closed")

    with monkeypatch.context() as breaking:
        breaking.setattr(verification, "prove_heads", break_off)
        assert "the terminal was closed" in holdfast("audit").err


def recorded_audits(books):
    with books.engine.connect() as connection:
        return read_audits(connection)


def test_plain_audit_finds_a_change_to_a_row_that_an_earlier_audit_verified(books, holdfast):
    assert failed_checks(holdfast("audit", "--json")) == set()
    passed = recorded_audits(books)
    tamper(books, FLIP_A_SIGNATURE_BIT)
    ran = holdfast("audit", "--json")
    tamper(books, FLIP_A_SIGNATURE_BIT)
    assert failed_checks(ran) == {"heads_were_signed"}
    assert ran.exit_code == 1
    assert books.value("SELECT check_name FROM audit_failures") == "heads_were_signed"
    failed = recorded_audits(books)
    assert passed.last_ok is True
    assert failed.last_ok is False
    assert failed.passed_at == passed.last_at


def test_full_option_is_accepted_and_the_report_keeps_its_keys(books, holdfast):
    report = holdfast("audit", "--full", "--json").json
    assert report["ok"] is True
    assert report["proven_before"] is None
    assert report["unread_rows"] == 0
    assert {check["of_new"] for check in report["checks"]} == {False}
    assert report.keys() >= {"notices", "days", "resumed_messages", "read_in_full_at"}
    assert books.value("SELECT count(*) FROM audit_failures") == 0


def test_audit_after_an_interrupted_one_finds_a_line_that_names_another_order(books, holdfast, monkeypatch):
    interrupt_an_audit(holdfast, monkeypatch)
    tamper(books, "UPDATE settlement_lines SET order_reference = reverse(order_reference)")
    ran = holdfast("audit", "--json")
    tamper(books, "UPDATE settlement_lines SET order_reference = reverse(order_reference)")
    assert failed_checks(ran) == {"inbox_was_signed"}
    assert ran.json["resumed_messages"] == 0


def test_audit_of_a_read_only_database_reads_everything_and_warns(books, holdfast, database_url):
    before = recorded_audits(books)
    with read_only(database_url):
        ran = holdfast("audit", "--json")
    assert ran.exit_code == 0
    assert "warning: cannot record this audit" in ran.err
    assert "is read-only" in ran.err
    assert recorded_audits(books) == before


@pytest.mark.parametrize(
    ("content", "is_last_pass"),
    [
        (json.dumps({"proven_at": "2100-01-01T00:00:00+00:00"}), True),
        (json.dumps({"proven_at": "2000-01-01T00:00:00+00:00"}), False),
        ("not JSON", False),
    ],
)
def test_stored_checkpoint_counts_as_a_pass_until_a_later_one(books, content, is_last_pass):
    with books.engine.connect() as connection:
        connection.exec_driver_sql("SELECT note_full_audit(0, true)")
        connection.exec_driver_sql(
            "INSERT INTO proven_marks (content, kid, signature, database_login) VALUES (%s, 'k', '', 'ada')",
            (content,),
        )
        audits = read_audits(connection)
    assert audits.passed_at == (datetime(2100, 1, 1, tzinfo=UTC) if is_last_pass else audits.last_at)
