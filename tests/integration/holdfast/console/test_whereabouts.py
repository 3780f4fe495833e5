"""Every page that shows a payout or a refund says where its money is."""

import re
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from holdfast.cli.app import main
from tests.integration.holdfast.console.office import text_of
from tests.integration.holdfast.console.office_market import open_market
from tests.integration.workers.payout.gate.market import (
    CREDIT_RETURN,
    OTHER_WITHDRAWAL,
    WITHDRAWAL,
)
from tests.integration.workers.payout.gate.stops import STOPS, commit_file
from tests.workflow_support import iso_files as iso
from tests.workflow_support.events import order_data, order_paid, refund_requested
from tests.workflow_support.takes import switch, take

BADGE = r'<span class="badge[^>]*>([^<]*)'


@pytest.fixture
def market(office, tmp_path):
    with open_market(office, tmp_path) as market:
        yield market


def transfer_of(market, amount_minor):
    query = """SELECT end_to_end_id FROM transfers JOIN payouts USING (payout_id)
               WHERE shop_id = :shop AND amount_minor = :amount"""
    return market.harness.value(query, shop=market.shop, amount=amount_minor)


def badges_of_withdrawal(browser, market):
    """Return the badges of the withdrawal of 50.00, from every page that has one."""
    shop = f"shop={market.shop}"
    link = f">w-{WITHDRAWAL}</a>"
    patterns = {
        f"/withdrawal?{shop}&id=w-{WITHDRAWAL}": f"<h1>.*?{BADGE}",
        f"/transfer?id={transfer_of(market, WITHDRAWAL)}": f"<h1>.*?{BADGE}",
        f"/withdrawals?{shop}": f"{link}.*?{BADGE}",
        f"/seller?{shop}&id={market.seller}": f"{link}</td>.*?{BADGE}",
        f"/seller/statement?{shop}&id={market.seller}": f">Withdrawal {BADGE}",
    }
    return {re.search(pattern, browser.get(path).text)[1] for path, pattern in patterns.items()}


def badges_of_the_rest(browser, market):
    """Return the badges of both refunds, one of which has two parts, and of the shop's payout."""
    shop = f"shop={market.shop}"
    refunds = re.findall(BADGE, browser.get(f"/refunds?{shop}").text)
    assert len(refunds) == 2
    order = browser.get(f"/order?{shop}&id={market.refunded['order_id']}").text
    return {
        *refunds,
        re.search(BADGE, order.partition("<h2>Refunds")[2])[1],
        re.search(f"<h1>.*?{BADGE}", browser.get(f"/payout?{shop}&id=fees").text)[1],
        re.search(f">fees</a>.*?{BADGE}", browser.get(f"/shop?id={market.shop}").text)[1],
    }


def headline(browser, market, amount_minor=WITHDRAWAL):
    page = text_of(browser.get(f"/withdrawal?shop={market.shop}&id=w-{amount_minor}"))
    return page.partition(" Timeline ")[0].partition(" EUR for ")[2].partition(" ")[2]


def test_payments_have_not_left_until_their_take(market, ada, office, monkeypatch, capsys):
    market.with_every_kind().submit()
    assert badges_of_withdrawal(ada, market) == {"Waits to be taken"}
    assert badges_of_the_rest(ada, market) == {"Waits to be taken"}
    waits = "has not been sent yet, and waits for an operator to take it to the bank"
    assert headline(ada, market) == f"{waits}."
    assert f"of 50.00 EUR {waits}." in ada.read(f"/seller?shop={market.shop}&id={market.seller}")
    assert waits in ada.read(f"/order?shop={market.shop}&id={market.refunded['order_id']}")

    ada.run("/actions/pause", shop=market.shop, why="fraud")
    assert badges_of_withdrawal(ada, market) == {"Stopped, not sent"}
    assert badges_of_the_rest(ada, market) == {"Stopped, not sent"}
    assert headline(ada, market) == "has not been sent, and is stopped because payouts are paused."

    market.harness.execute("DELETE FROM payout_pauses")
    take(market.harness, market.connector)
    [file] = market.connector.kept.names()
    assert badges_of_withdrawal(ada, market) == {"Taken by an operator"}
    assert badges_of_the_rest(ada, market) == {"Taken by an operator"}
    assert "Do not sign" not in headline(ada, market)

    ada.run("/actions/pause", shop=market.shop, why="fraud")
    assert badges_of_withdrawal(ada, market) == {"Taken by an operator"}
    assert f"is in payment file {file}, which ada took" in headline(ada, market)
    assert "Do not sign that file, because payouts are paused" in headline(ada, market)

    monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.ada.url)
    capsys.readouterr()
    assert main(["trace", "--shop", market.shop, "--withdrawal", f"w-{WITHDRAWAL}"]) == 0
    printed = capsys.readouterr().out
    assert f"its transfer is in payment file {file}" in printed
    assert "final status" not in printed


def test_rejected_withdrawal_never_reads_as_sent(market, ada):
    market.withdraw()
    market.submit()
    market.agree("reject-withdrawal", withdrawal=f"w-{WITHDRAWAL}")
    assert badges_of_withdrawal(ada, market) == {"Being cancelled, not sent"}
    assert headline(ada, market) == "has not been sent, and is being cancelled because operators rejected it."

    market.connector.write()
    assert badges_of_withdrawal(ada, market) == {"Failed"}
    assert "booked at the next status check" in headline(ada, market)


def test_uploaded_payment_is_at_the_bank_once_its_file_is_collected(market, ada):
    switch(market.connector, by_hand=False)
    market.connect()
    other, _ = market.a_seller(10_000)
    market.withdraw()
    market.withdraw(OTHER_WITHDRAWAL, other)
    commit_file(market)
    assert badges_of_withdrawal(ada, market) == {"Queued for the bank"}

    STOPS["freeze"].make(market)
    assert headline(ada, market).endswith("is stopped because the seller is frozen.")
    assert headline(ada, market, OTHER_WITHDRAWAL).endswith("because another payment of its file is stopped.")

    STOPS["freeze"].lift(market)
    market.connector.write()
    assert badges_of_withdrawal(ada, market) == {"File not collected"}

    [path] = market.connector.out()
    path.unlink()
    market.connector.write()
    assert badges_of_withdrawal(ada, market) == {"At the bank"}


def test_payout_whose_debit_names_another_account_does_not_read_as_paid(market, ada):
    market.withdraw()
    market.submit()
    take(market.harness, market.connector)
    debit = iso.Entry(
        "50.00",
        "DBIT",
        code="PMNT/ICDT/ESCT",
        end_to_end_id=transfer_of(market, WITHDRAWAL),
        payee="NL91ABNA0417164300",
    )
    market.connector.receive("day.xml", iso.statement([debit], "50.00", "0.00"))
    market.harness.fire_timers("check_transfer")
    assert market.money().get("in_payout", 0) == 0
    assert badges_of_withdrawal(ada, market) == {"Debit names another account"}
    assert headline(ada, market).startswith("was debited, but the debit names another account than")


def test_unpaid_return_is_shown_wherever_its_money_counts(market, ada):
    market.with_every_kind().submit()
    query = """SELECT r.end_to_end_id || ' ' || statement_line FROM credit_returns AS r
               JOIN bank_credits USING (credit_id) WHERE refund_key IS NULL
               ORDER BY r.created_at DESC LIMIT 1"""
    transfer, entry = market.harness.value(query).split()
    assert "Waits to be taken It has not been sent yet" in ada.read(f"/entry?bank=haus&id={entry}")
    ada.run("/actions/pause", why="fraud")
    assert "Stopped, not sent" in ada.read(f"/entry?bank=haus&id={entry}")

    returns = ada.read("/suspense").partition("Returns that are not paid yet")[2]
    assert f"{transfer} Stopped, not sent {CREDIT_RETURN / 100:.2f} EUR" in returns
    unpaid = sum(map(Decimal, re.findall(r"([0-9.]+) EUR", returns)))
    overview = ada.read("/")
    assert f"Returns to payers, not paid yet {unpaid} EUR" in overview
    assert "card settlements" not in overview

    assert f"{transfer} amount of a return" in ada.read(f"/search?q={CREDIT_RETURN / 100:.2f}")


def test_search_finds_a_refund_by_its_amount(market, ada):
    order = order_data(splits={market.seller: 9_000}, currency="EUR")
    market.harness.send_orders(order_paid(market.shop, order))
    market.harness.receive_escrow_events(refund_requested(market.shop, order, {market.seller: 1_357}))
    assert re.search(f"{order['order_id']} .*amount of a refund", ada.read("/search?q=13.57"))


def test_pause_lists_a_line_for_each_transfer_after_its_warning(market, ada):
    other, _ = market.a_seller(10_000)
    market.withdraw()
    market.submit()
    take(market.harness, market.connector)
    [file] = market.connector.kept.names()
    market.withdraw(OTHER_WITHDRAWAL, other)
    market.submit()

    page = ada.run("/actions/pause", shop=market.shop, why="fraud")

    lines = re.search(r'role="status">(.*?)</p>', page.text)[1].split("<br>")
    assert lines[0].startswith(f"Do not sign {file}.")
    assert lines[1] == f"Done: payouts of {market.shop} are paused"
    assert lines[2].startswith(f"stopped: withdrawal {market.shop}/w-{OTHER_WITHDRAWAL}, ")
    assert transfer_of(market, OTHER_WITHDRAWAL) not in "".join(lines)
    assert f"Stopped: 1 payment, in all {OTHER_WITHDRAWAL / 100:.2f} EUR." in text_of(page)
    assert "No payment waits" not in text_of(page)


def test_proposal_to_resume_has_a_line_for_each_transfer(market, ada, office):
    market.withdraw()
    market.withdraw(OTHER_WITHDRAWAL, market.a_seller(10_000)[0])
    ada.run("/actions/pause", shop=market.shop, why="fraud")
    with office.logged_in(office.sam) as sam:
        page = text_of(sam.run("/actions/resume", shop=market.shop, why="cleared"))
    assert f"Leaving 1 withdrawal {market.shop}/w-{WITHDRAWAL}, 50.00 EUR to d-1 Leaving 2 " in page


def test_payment_that_the_signer_left_out_says_so(market, ada, ben, office):
    other, _ = market.a_seller(10_000)
    market.withdraw()
    market.withdraw(OTHER_WITHDRAWAL, other)
    market.submit()
    take(market.harness, market.connector)
    [file] = market.connector.kept.names()
    paid = f"{OTHER_WITHDRAWAL / 100:.2f}"
    debit = iso.Entry(
        paid, "DBIT", code="PMNT/ICDT/ESCT", end_to_end_id=transfer_of(market, OTHER_WITHDRAWAL)
    )
    market.connector.receive("day.xml", iso.statement([debit], paid, "0.00"))
    assert badges_of_withdrawal(ada, market) == {"Not debited with its file"}
    market.connector.receive("today.xml", iso.statement([], day=datetime.now(UTC).date(), sequence=2))

    form = {"payment": transfer_of(market, WITHDRAWAL), "evidence": "deleted at the bank", "why": "x"}
    proposal = ada.run(f"/actions/bank-files-left-out?file={file}", **form)
    assert proposal.status_code == 200, text_of(proposal)[300:]
    assert "approved and executed" in ben.approve(proposal.url.params["id"], office.ben.password).text
    market.harness.fire_timers("check_transfer")

    assert badges_of_withdrawal(ada, market) == {"Left out by the signer"}
    assert headline(ada, market) == f"was not paid, because the signer left it out of payment file {file}."
    assert "The signer left it out." in ada.read(f"/bank/file?id={file}")
    assert "CANC" not in ada.read(f"/transfer?id={transfer_of(market, WITHDRAWAL)}")
