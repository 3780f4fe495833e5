"""
A production installation loses its database and its broker, and is recovered with the manual's commands.

Needs psql, openssl and rabbitmqctl. Run it with `-s` to read each command's output.
"""

import json
import re
import shutil
import subprocess
from contextlib import closing, suppress
from datetime import timedelta

import pytest

from holdfast.deploy.urls import Login, login_of
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.integration.holdfast.deploy.machine import PASSWORDS, Machine, running_endpoint
from tests.integration.holdfast.deploy.plain_servers import PlainServers
from tests.recovery.archived_postgres import ArchivedPostgres
from tests.recovery.manual_site import Site, an_order, commands_of, open_for_business
from tests.workflow_support import outsider
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.days import stay_within_one_day

pytestmark = [pytest.mark.release, pytest.mark.timeout(2400)]

NEW_PASSWORD = "a new and longer password"
CARD_REPORT = """provider,settlement_id,line_id,kind,reference,gross,fee,net,currency
acme-cards,payout-481,1001,payment,pay_81,100.00,2.00,98.00,EUR
"""


@pytest.fixture
def site(tmp_path):
    stay_within_one_day(600)
    for name in ("servers", "machine"):
        (tmp_path / name).mkdir()
    servers = PlainServers(tmp_path / "servers")
    archived = ArchivedPostgres(servers.postgres.folder)
    archived.settings |= servers.postgres.settings
    servers.postgres = archived
    # The base backup is taken over a replication connection.
    with (tmp_path / "servers" / "pg_hba.conf").open("a") as rules:
        rules.write("hostssl replication all 127.0.0.1/32 scram-sha-256\n")
    with servers.running(), running_endpoint() as endpoint:
        servers.reset()
        servers.sql("CREATE DATABASE holdfast OWNER admin")
        yield Site(Machine(servers, tmp_path / "machine", f"http://127.0.0.1:{endpoint.server_port}"))


def test_the_manual_recovers_from_the_loss_of_both_servers(site):
    *_, init, run = commands_under("Install")
    bank_key = re.search(r"--ed25519 (\S+)", site.run(init, types=PASSWORDS.values()))[1]
    site.servers.postgres.back_up()
    with site.machine.running(run):
        shop = open_for_business(site, bank_key)
        early = trade(site, shop)
    queue_a_credit(site, run)
    [(moment,)] = site.sql("SELECT clock_timestamp()")
    with site.machine.running(run):
        lost = trade_after_restore_point(site, shop)
    lose_both_servers(site, moment)

    site.values["2026-11-22T14:05:00Z"] = f"{moment - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}"
    rebuild_the_broker(site, shop)
    pause_payouts, pause_releases, *others = commands_of("recover.md", "Recover without the stream")
    site.as_ada(pause_payouts)
    site.as_ada(pause_releases)
    with site.machine.running(run), closing(shop):
        recover(site, shop, lost, others)
        check_the_outcome(site, shop, early, lost)


def trade(site, shop):
    """Book a deposit, a card sale, interest and a first carry-over; return a paid withdrawal."""
    for seller in ("s-1", "s-2", "s-3"):
        shop.enrols(seller)
        shop.wait_for_event("seller.accepted", seller_id=seller)
    # Production has no short days, so end the cooling-off by hand.
    site.sql("""
        SET session_replication_role = replica;
        UPDATE sellers SET enrolled_at = enrolled_at - interval '2 days',
            password_changed_at = password_changed_at - interval '2 days';
        UPDATE destinations SET added_at = added_at - interval '2 days'
    """)
    shop.send_event(
        "order.paid", an_order("card", 10_000, provider="acme-cards", provider_reference="pay_81")
    )
    shop.send_event("order.paid", an_order("queued", 3_300))
    texts = {
        "10.00": "DEPOSIT",
        "98.00": "payout-481",
        "0.07": "INTEREST",
        "20.00": "WAVE 1",
        "500.00": "WAVE 2",
    }
    site.send_statement(*((amount, {"text": [text]}) for amount, text in texts.items()))
    site.prepare(f"holdfast shop deposit hausbank {site.entry_of(1_000)} --shop acme --why fees")
    site.prepare(f"holdfast book interest hausbank {site.entry_of(7)} --why interest")
    site.deliver("acme-cards_1.csv", CARD_REPORT.encode())
    shop.wait_for_event("order.funded", order_id="card")
    (site.folder / "first.csv").write_text("seller_id,amount,currency\ns-1,20,EUR\n")
    site.prepare(
        f"holdfast shop carry-over acme hausbank {site.entry_of(2_000)} --file first.csv --why first"
    )
    return site.pay_out(shop, "s-1", 1_500)


def queue_a_credit(site, run):
    """The connector publishes a credit that only the broker has at the restore point."""
    site.send_statement(("33.00", {"structured": "ACME3300"}))
    published = "SELECT 1 FROM connector.lines WHERE amount_minor = 3300 AND told_at IS NOT NULL"
    with site.machine.start(f"exec {run} bank", stdout=subprocess.DEVNULL) as connector:
        try:
            wait_until(lambda: site.sql(published), what="the connector publishes", poll_seconds=0.3)
        finally:
            connector.terminate()


def trade_after_restore_point(site, shop):
    """What the restore loses: a carry-over, two payouts from it, a password change and an order."""
    (site.folder / "balances.csv").write_text("seller_id,amount,currency\ns-2,300,EUR\ns-3,200,EUR\n")
    site.values["2026-11-23/7"] = site.entry_of(50_000)
    site.as_ada(next(command for command in commands_of("recover.md") if "carry-over" in command))
    lost = {"resent": site.pay_out(shop, "s-2", 12_000), "imported": site.pay_out(shop, "s-3", 5_000)}
    secrets = {"old_password": outsider.PASSWORD, "new_password": NEW_PASSWORD}
    event_id, data = shop.seals({"seller_id": "s-2"}, **secrets)
    shop.send_event("seller.password_changed", data, event_id=event_id)
    shop.wait_for_event("seller.accepted", event_id=event_id)
    lost["change"] = event_id, shop.published[-1]
    shop.send_event("order.paid", an_order("lost", 4_400))
    lost["order"] = "lost", shop.published[-1]
    site.send_statement(("44.00", {"structured": "ACME4400"}))
    shop.wait_for_event("order.funded", order_id="lost")
    with suppress(OSError):
        shop.close()
    return lost


def lose_both_servers(site, moment):
    postgres = site.servers.postgres
    broker = site.servers.rabbitmq
    postgres.archive_all()
    broker.stop()
    shutil.rmtree(broker.folder / "mnesia")
    broker.start()
    postgres.restore(moment)
    broker.wait_until_ready()
    # The test's broker starts with a virtual host of this name.
    site.servers.api("DELETE", "vhosts/holdfast")


def rebuild_the_broker(site, shop):
    """The shop connects first with a new password, as without a backup of its user, then with its old one."""
    commands = commands_of("recover.md", "Replace a lost broker")
    _pause, add_user, tag, init, import_user, make_password, write_user, renew = commands
    site.on_broker(add_user, types=[site.servers.password])
    site.on_broker(tag)
    site.run(init)
    user_file = site.folder / "acme.holdfast.broker-user.json"
    backed_up = user_file.read_text()
    site.machine.run(f"{make_password}; {write_user}")
    old = login_of(json.loads((site.folder / "acme.holdfast.json").read_text())["broker_url"])
    site.import_user(import_user, Login(old.name, (site.folder / "acme.password").read_text().strip()))
    user_file.write_text(backed_up)
    site.import_user(import_user, old)
    site.run(renew)
    shop.reconnect()
    shop.received.clear()


def recover(site, shop, lost, commands):
    doctor, first_report, republish, resend_events, resume_releases, resume_payouts = commands
    recovery = commands_of("recover.md", "Recover with a replay")
    replay, report, carry_over, import_payout, resume, status, audit, _override = recovery
    wait_until(lambda: site.sql("SELECT 1 FROM forgotten"), what="the loss is detected")
    site.as_owner(doctor, exit_code=1)
    assert [what for what, _ in site.findings() if what == "payments_in_doubt"], (
        "the connector was stopped too"
    )
    files = [*(site.folder / "bank" / "out").glob("*.xml")]
    total_minor = sum(payment.amount_minor for payment in site.payments())
    site.values["--count 2 --total '300.00 EUR'"] = (
        f"--count {len(files)} --total '{total_minor / 100:.2f} EUR'"
    )
    site.as_ada(commands_of("recover.md", "Reconcile with the bank's list")[0])
    site.entry_of(4_400)
    site.as_owner(first_report, exit_code=1)
    assert "ask shops to resend" in site.as_owner(replay, exit_code=1)
    unknown = [("transfer_unknown_to_us", "120.00"), ("transfer_unknown_to_us", "50.00")]
    in_suspense = [("credit_without_order", "44.00"), ("credit_without_order", "500.00")]
    assert site.findings() == in_suspense + unknown

    assert site.sql("SELECT 1 FROM bank_credits WHERE amount_minor = 3300") == []
    site.as_owner(republish)
    site.as_ada(resend_events)
    shop.publish(lost["order"][1])
    for order_id in ("card", "queued", "lost"):
        shop.wait_for_event("order.funded", order_id=order_id)
    site.as_ada(resume_releases)

    site.as_ada(carry_over)
    shop.publish(lost["resent"][1])
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=lost["resent"][0])
    shop.publish(lost["change"][1])
    shop.wait_for_event("seller.accepted", event_id=lost["change"][0])

    assert site.findings() == unknown[1:]
    site.as_ada(import_payout.replace("w-1", lost["imported"][0]).replace("s-1", "s-3"))
    wait_until(lambda: not site.findings(), what="the imported payout's account is compared")
    site.as_owner(report)
    assert "the database has lost data" in site.as_ada(status)
    site.as_owner(resume)
    assert "restored to 14:05" in site.as_ada(status)
    site.audit(audit)
    site.as_ada(resume_payouts)
    assert site.as_ada(status) == "nothing is paused\n"


def check_the_outcome(site, shop, early, lost):
    paid = [early, lost["resent"], lost["imported"]]
    for withdrawal, _ in paid:
        shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    # Each repeat gets the first answer again, under that answer's id.
    for withdrawal, request in paid:
        copies = shop.count_received("withdrawal.accepted", withdrawal_id=withdrawal)
        shop.publish(request)
        shop.wait_for_copies(copies + 1, "withdrawal.accepted", withdrawal_id=withdrawal)
    stale = shop.withdraws("s-2", 100, currency="EUR")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=stale, reason="wrong_password")
    site.pay_out(shop, "s-3", 15_000)

    assert sorted(payment.amount_minor for payment in site.payments()) == [1_500, 5_000, 12_000, 15_000]
    available = site.sql("SELECT seller_id, available_minor FROM available_balances ORDER BY 1")
    assert available == [("s-1", 500), ("s-2", 18_000), ("s-3", 0)]
    unmatched = "SELECT 1 FROM bank_debits WHERE booked_as IS NULL"
    wait_until(lambda: not site.sql(unmatched), what="the lost payouts' debits leave suspense")
    site.as_owner("holdfast recover report && holdfast reconcile")
    site.audit("holdfast audit")
