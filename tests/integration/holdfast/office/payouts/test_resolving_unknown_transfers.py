"""Two operators resolve withdrawals, refunds and shop payouts whose bank status stays unknown."""

from collections.abc import Callable

import pytest

from tests.integration.command_support.command_runs import Holdfast, books_are_right
from tests.integration.workers.escrow.disputes.dispute_support import SELLER, held_order
from tests.workflow_support.banks import NO_ANSWER, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, refund_requested
from tests.workflow_support.harness import Harness
from workers.payout.instructions import BankStatus, TransferAnswer

HarnessFactory = Callable[[ScriptedBank], Harness]
BAD_GATEWAY = TransferAnswer(BankStatus.UNKNOWN, detail="HTTP 502")
EVIDENCE = ("--evidence", "letter 4711 of the bank", "--operator", "ada")
BOTH = (*EVIDENCE, "--second-operator", "grace")


@pytest.fixture
def harness(make_harness: HarnessFactory) -> Harness:
    """Use a bank that gives no status for any transfer."""
    return make_harness(ScriptedBank(submit=[BAD_GATEWAY], find=[NO_ANSWER]))


def a_withdrawal(harness: Harness) -> tuple[str, str, str]:
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    withdrawal = harness.value("SELECT withdrawal_id FROM withdrawals WHERE seller_id = :s", s=seller)
    return platform.shop, seller, withdrawal


def test_resolving_a_payout_needs_two_operators_and_the_waiting_period(
    cli: Holdfast, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, seller, withdrawal = a_withdrawal(harness)
    early = cli("withdrawal", "resolve", shop, withdrawal, "--not-paid", *BOTH)
    assert early.exit_code == 1
    assert "the bank may still report it" in early.err
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    harness.execute("UPDATE transfers SET sent_at = sent_at - interval '1 minute'")
    assert cli("withdrawal", "resolve", shop, withdrawal, "--not-paid", *EVIDENCE).exit_code == 2
    assert cli("withdrawal", "resolve", shop, withdrawal, *BOTH).exit_code == 2
    ended = cli("withdrawal", "resolve", shop, withdrawal, "--not-paid", *BOTH)
    assert ended.exit_code == 0, ended.err
    assert balance(harness.engine, shop, seller)["available"] == 10_000
    again = cli("withdrawal", "resolve", shop, withdrawal, "--paid", *BOTH)
    assert again.exit_code == 1
    assert "is already final" in again.err
    books_are_right(cli)


def test_trace_shows_the_bank_response_and_who_resolved_it(
    cli: Holdfast, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    shop, _, withdrawal = a_withdrawal(harness)
    harness.execute("UPDATE transfers SET sent_at = sent_at - interval '1 minute'")
    assert cli("withdrawal", "resolve", shop, withdrawal, "--paid", *BOTH).exit_code == 0
    emitted = cli("trace", "--shop", shop, "--withdrawal", withdrawal, "--json").json
    happened = [line["what"] for line in emitted["timeline"]]
    assert "last bank status: HTTP 502" in happened
    assert "withdrawal_ended by ada" in happened
    assert emitted["actions"][-1]["details"]["evidence"] == "letter 4711 of the bank"


def test_two_operators_resolve_an_unknown_refund(
    cli: Holdfast, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    shop = harness.a_shop()
    refund_id = fresh("r")
    harness.send_buyer_requests(
        refund_requested(shop, held_order(harness, shop), {SELLER: 4_000}, refund_id=refund_id)
    )
    harness.execute("UPDATE refunds SET sent_at = sent_at - interval '1 minute'")
    ended = cli("refund", "resolve", shop, refund_id, "--paid", "--json", *BOTH)
    assert (ended.exit_code, ended.json["verdict"], ended.json["amount"]) == (0, "made", 4_000)
    assert harness.value("SELECT state FROM refunds WHERE refund_id = :id", id=refund_id) == "settled"
    books_are_right(cli)


def test_two_operators_resolve_an_unknown_credit_return(
    cli: Holdfast, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    line = credit_data(order_data())
    harness.send_bank_events(bank_credited(line))
    named = ("sim", line["statement_line"])
    early = cli("suspense", "resolve", *named, "--paid", *BOTH)
    assert early.exit_code == 1
    assert "was not returned" in early.err
    assert cli("suspense", "return", *named, "--why", "paid twice", *BOTH[2:]).exit_code == 0
    harness.relay()
    harness.execute("UPDATE credit_returns SET sent_at = sent_at - interval '1 minute'")
    assert cli("suspense", "resolve", *named, "--paid", *EVIDENCE).exit_code == 2
    assert cli("suspense", "resolve", *named, "--paid", *BOTH).exit_code == 0
    emitted = cli("suspense", "return", *named, "--why", "paid twice", "--json", *BOTH[2:]).json
    assert emitted["again"] is True
    assert emitted["state"] == "settled"
    books_are_right(cli)
