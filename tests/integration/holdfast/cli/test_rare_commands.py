"""Commands that no other integration test completes; the audit runs after each of them."""

import json

from tests.integration.command_support.command_runs import a_public_key
from tests.workflow_support.banks import NO_ANSWER, ScriptedBank
from tests.workflow_support.events import DESTINATION, bank_credited, credit_data, order_data

WITH_APPROVER = ("--second-operator", "bob", "--why", "a test")


def test_suspense_credits_can_be_booked_as_interest_funding_or_write_off(cli, harness):
    for category in ("interest", "funding", "write-off"):
        credit = credit_data(order_data())
        harness.send_bank_events(bank_credited(credit))
        assert cli("book", category, "sim", credit["statement_line"], *WITH_APPROVER).exit_code == 0
    booked = {row.booked_as for row in harness.execute("SELECT booked_as FROM bank_credits")}
    assert booked >= {"interest", "funding", "write_off"}


def test_bank_key_expire_sets_the_keys_end_date(cli, harness):
    key = cli("bank", "key", "add", "sim", "--ed25519", a_public_key(), "--json").json["key_id"]
    ran = cli("bank", "key", "expire", "sim", key, "--at", "2100-01-01T00:00:00Z")
    assert ran.exit_code == 0, ran.err
    assert harness.value("SELECT not_after FROM sender_keys WHERE key_id = :key", key=key).year == 2100


def test_operators_can_retry_refused_bank_files_and_mark_missing_ones_lost(cli, harness):
    harness.execute(
        "INSERT INTO connector.received_files (file, sha256, state) VALUES ('a.xml', '', 'refused')"
    )
    harness.execute("""
        INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day, stage,
                                             folder, missing_since)
        VALUES ('m-1', 'A', 'EUR', false, current_date, 'kept', 'here', now())
    """)
    assert cli("bank", "files", "retry", "a.xml").exit_code == 0
    assert harness.value("SELECT state FROM connector.received_files") == "retry"
    assert cli("bank", "files", "lost", *WITH_APPROVER, "--json").json == {"lost": ["m-1"]}


def test_a_proposed_payout_to_a_closed_shops_seller_is_rejected(cli, harness, platform):
    payee = (platform.shop, harness.a_seller(platform, available=1_000), "--destination", "d-1")
    assert cli("shop", "close", platform.shop, *WITH_APPROVER).exit_code == 0
    for step in ("propose", "reject"):
        assert cli("seller", "payout", step, *payee).exit_code == 0
    assert harness.value("SELECT state FROM seller_payouts") == "rejected"


def test_operators_can_resolve_a_shop_payout_without_a_bank_status_as_failed(cli, make_harness, monkeypatch):
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[NO_ANSWER]))
    shop = harness.a_shop(fee_bps=1_000)
    why = ("--why", "a test")
    harness.released_order(shop, splits={"s-1": 100_000})
    cli("shop", "destination", "add", shop, "main", "--file", "-", *why, stdin=json.dumps(DESTINATION))
    fees = ("--from", "fees", "--amount", "4000", "--currency", "CNY", "--to", "main")
    assert cli("shop", "payout", "propose", shop, "p", *fees, *why).exit_code == 0
    assert cli("shop", "payout", "approve", shop, "p", "--by", "bob", *why).exit_code == 0
    harness.relay()
    harness.execute("UPDATE transfers SET sent_at = sent_at - interval '1 minute'")
    ran = cli("shop", "payout", "resolve", shop, "p", "--not-paid", "--evidence", "a letter", *WITH_APPROVER)
    assert ran.exit_code == 0, ran.err
    assert harness.value("SELECT state FROM transfers") == "failed"


def test_replay_can_be_requested_and_abandoned(cli, harness):
    replay = ("recover", "replay", "--why", "a test")
    assert cli(*replay, "--since", "2026-01-01T00:00:00Z", "--no-wait").exit_code == 0
    assert cli(*replay, "--cancel").exit_code == 0
    assert harness.value("SELECT state FROM replays") == "finished"


def test_recover_reseal_replaces_another_servers_transaction_ids_in_the_safeguard_log(cli, harness):
    harness.released_order(harness.a_shop())
    harness.execute("""
        SET LOCAL session_replication_role = replica;
        UPDATE postings SET xact = '9000000000'; UPDATE safeguard_changes SET xact = '9000000000'
    """)
    ran = cli("recover", "rebuild-rollup", "--why", "loaded from a dump")
    assert ran.exit_code == 0, ran.err
    assert harness.value("SELECT count(*) FROM safeguard_changes WHERE xact = '9000000000'") == 0
