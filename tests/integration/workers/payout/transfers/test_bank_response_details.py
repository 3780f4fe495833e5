"""Bank responses for payouts and refunds: mismatched amounts, explicit rejections, partial returns."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest
from prometheus_client import REGISTRY
from structlog.testing import capture_logs

from accounting.actions.store import Action, record_actions
from accounting.audit.run import run_audit
from holdfast.office.refunds.commands import retry_refund
from tests.integration.workers.escrow.disputes.dispute_support import SELLER, held_order
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, PENDING, SETTLED, ScriptedBank
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.events import fresh, refund_requested
from tests.workflow_support.harness import Harness
from workers.payout.instructions import BankStatus, TransferAnswer

HarnessFactory = Callable[[ScriptedBank], Harness]
REFUSED = TransferAnswer(BankStatus.REFUSED, "invalid_request", detail="HTTP 400 invalid_request holder_name")
OTHER_AMOUNT = TransferAnswer(BankStatus.SETTLED, None, 3_990, "CNY")
OTHER_CURRENCY = TransferAnswer(BankStatus.SETTLED, None, 4_000, "USD")
NOTHING = TransferAnswer(BankStatus.PENDING, None, 0, "CNY")


@dataclass(frozen=True, slots=True)
class Instruction:
    """A transfer of 40.00 in flight: a payout to a seller who has 100.00, or a refund to a buyer."""

    harness: Harness
    bank: ScriptedBank
    kind: str
    shop: str
    seller: str

    @property
    def row(self) -> Any:
        [row] = self.harness.execute(
            "SELECT t.* FROM transfers AS t JOIN payouts USING (payout_id) WHERE shop_id = :shop"
            if self.kind == "payout"
            else "SELECT * FROM refunds WHERE shop_id = :shop",
            shop=self.shop,
        )
        return row

    @property
    def money(self) -> int:
        """The amount that awaits the bank's final status."""
        account = "in_payout" if self.kind == "payout" else "refundable"
        return balance(self.harness.engine, self.shop, self.seller).get(account, 0)

    @property
    def emitted(self) -> list[str]:
        return [
            emitted.type
            for emitted in self.harness.emitted
            if emitted.type.startswith(("payout.", "refund."))
        ]

    def ask(self) -> None:
        self.harness.fire_timers("check_transfer" if self.kind == "payout" else "check_refund")

    def let_a_minute_pass(self) -> None:
        table = "transfers" if self.kind == "payout" else "refunds"
        self.harness.execute(
            f"UPDATE {table} SET refused_at = refused_at - interval '61 seconds' WHERE end_to_end_id = :id",
            id=self.row.end_to_end_id,
        )


@pytest.fixture(params=["payout", "refund"])
def submit_to(
    request: pytest.FixtureRequest, make_harness: HarnessFactory
) -> Callable[[ScriptedBank], Instruction]:
    def submit_to(bank: ScriptedBank) -> Instruction:
        harness = make_harness(bank)
        shop = harness.a_shop()
        if request.param == "payout":
            platform = harness.platform(shop)
            seller = harness.a_seller(platform, available=10_000)
            harness.seller_withdraws(platform.withdraws(seller, 4_000))
        else:
            seller = SELLER
            order = held_order(harness, shop)
            harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 4_000}, refund_id=fresh("r")))
        return Instruction(harness=harness, bank=bank, kind=request.param, shop=shop, seller=seller)

    return submit_to


HandOver = Callable[[ScriptedBank], Instruction]


def surprises(what: str) -> float:
    return REGISTRY.get_sample_value("holdfast_bank_surprises_total", {"what": what}) or 0


_ABOUT_THE_BANK = (
    "payouts_follow_the_bank",
    "refunds_add_up",
    "debts_are_repaid_by_what_came_back",
    "every_fact_has_its_event",
)


def assert_books_hold(harness: Harness) -> None:
    assert find_violations(harness.engine) == {}
    with harness.engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        found = {finding.check.name: finding for finding in run_audit(connection)}
    assert [name for name in _ABOUT_THE_BANK if not found[name].ok] == []


@pytest.mark.parametrize("answer", [OTHER_AMOUNT, OTHER_CURRENCY, NOTHING])
def test_status_with_another_amount_or_currency_is_not_booked(
    submit_to: HandOver, answer: TransferAnswer
) -> None:
    before = surprises("other_money")
    with capture_logs() as logged:
        sent = submit_to(ScriptedBank(submit=[answer], find=[answer, SETTLED]))
        sent.ask()
    assert (sent.row.state, sent.money) == ("unknown", 4_000)
    assert str(answer.amount_minor) in sent.row.bank_said
    assert sent.row.doubted_at is not None
    errors = [line["event"] for line in logged if line["log_level"] == "error"]
    assert errors == ["bank_names_other_money"] * 2
    assert surprises("other_money") == before + 2
    sent.ask()
    assert (sent.row.state, sent.money) == ("settled", 0), "the right word is taken when it comes"


def test_transfer_reported_with_another_amount_is_never_resent(submit_to: HandOver) -> None:
    sent = submit_to(ScriptedBank(submit=[PENDING], find=[OTHER_AMOUNT, NEVER_SEEN]))
    sent.ask()
    sent.ask()
    assert sent.row.state == "unknown"
    assert sent.money == 4_000
    assert len(sent.bank.submitted) == 1


def test_refused_transfer_fails_after_two_never_seen_responses(submit_to: HandOver) -> None:
    sent = submit_to(ScriptedBank(submit=[REFUSED], find=[NEVER_SEEN]))
    assert (sent.row.state, sent.row.bank_said) == ("unknown", REFUSED.detail)
    sent.ask()
    sent.ask()
    assert (sent.row.state, sent.money) == ("unknown", 4_000), "what was handed over may still arrive"
    sent.let_a_minute_pass()
    sent.ask()
    assert sent.row.state == "unknown"
    sent.ask()
    assert (sent.row.state, sent.row.reason) == ("failed", "invalid_request")
    assert sent.emitted[-1] == f"{sent.kind}.failed"
    assert sent.harness.emitted[-1].data["reason"] == "invalid_request"
    assert len(sent.bank.submitted) == 1
    assert sent.money == (0 if sent.kind == "payout" else 4_000)


def test_refused_transfer_is_settled_if_the_bank_later_reports_settlement(submit_to: HandOver) -> None:
    sent = submit_to(ScriptedBank(submit=[REFUSED], find=[NEVER_SEEN, SETTLED]))
    sent.let_a_minute_pass()
    sent.ask()
    sent.ask()
    assert (sent.row.state, sent.money) == ("settled", 0)


def test_refused_transfer_stays_unknown_while_status_queries_go_unanswered(submit_to: HandOver) -> None:
    sent = submit_to(ScriptedBank(submit=[REFUSED], find=[NO_ANSWER]))
    sent.let_a_minute_pass()
    for _ in range(4):
        sent.ask()
    assert (sent.row.state, sent.money) == ("unknown", 4_000)


def test_unanswered_transfer_unknown_to_the_bank_is_resent_once(
    submit_to: HandOver,
) -> None:
    sent = submit_to(ScriptedBank(submit=[NO_ANSWER, REFUSED], find=[NEVER_SEEN]))
    sent.ask()
    assert sent.row.state == "unknown"
    assert len(sent.bank.submitted) == 2
    sent.let_a_minute_pass()
    sent.ask()
    sent.ask()
    assert sent.row.state == "failed"
    assert len(sent.bank.submitted) == 2


def test_unexpected_bank_response_is_stored(submit_to: HandOver) -> None:
    silence = TransferAnswer(BankStatus.UNKNOWN, detail="HTTP 502")
    sent = submit_to(ScriptedBank(submit=[silence], find=[NO_ANSWER]))
    sent.ask()
    assert sent.row.bank_said == "HTTP 502"


def test_partial_payout_return_credits_the_seller_with_the_returned_amount(
    make_harness: HarnessFactory,
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    bank.sends_back(bank.submitted[0].end_to_end_id, returned_minor=3_750)
    for _ in range(2):
        harness.collect_returns()
    emitted = harness.emitted[-1]
    assert (emitted.type, emitted.data["amount"], emitted.data["sent"]) == ("payout.returned", 3_750, 4_000)
    accounts = balance(harness.engine, platform.shop, seller)
    assert (accounts["available"], accounts["bank_cash"]) == (9_750, 250)
    assert_books_hold(harness)


def test_full_payout_return_event_omits_the_sent_amount(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    bank.sends_back(bank.submitted[0].end_to_end_id)
    harness.collect_returns()
    assert harness.emitted[-1].data["amount"] == 4_000
    assert "sent" not in harness.emitted[-1].data


def test_return_larger_than_the_payout_is_not_booked(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    bank.sends_back(bank.submitted[0].end_to_end_id, returned_minor=4_001)
    before = surprises("other_money")
    harness.collect_returns()
    assert balance(harness.engine, platform.shop, seller)["available"] == 6_000
    assert surprises("other_money") == before + 1


def test_partially_returned_refund_is_retried_with_the_returned_amount(
    make_harness: HarnessFactory,
) -> None:
    """
    The bank returns only 39.99 of a 40.00 refund shared by two sellers, so the retry must send
    39.99.
    """
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop, splits={"s-1": 5_000, "s-2": 5_000})
    refund_id = fresh("r")
    harness.send_buyer_requests(
        refund_requested(shop, order, {"s-1": 3_000, "s-2": 1_000}, refund_id=refund_id)
    )
    bank.sends_back(bank.submitted[0].end_to_end_id, returned_minor=3_999)
    harness.collect_returns()
    refundable = [balance(harness.engine, shop, seller)["refundable"] for seller in ("s-1", "s-2")]
    assert refundable == [2_999, 1_000]
    assert_books_hold(harness)
    with harness.transactions.begin("retry") as work:
        retried = retry_refund(work, shop_id=shop, origin="refund", refund_id=refund_id)
        # The action log entry that the command would write.
        details = {"refund_key": retried.refund_key}
        record_actions(
            work.connection,
            [Action(operator="ada", action="refund_retried", subject=shop, why="why", details=details)],
        )
    harness.run()
    assert [instruction.amount_minor for instruction in bank.submitted] == [4_000, 3_999]
    assert [balance(harness.engine, shop, seller).get("refundable", 0) for seller in ("s-1", "s-2")] == [0, 0]
    assert_books_hold(harness)
