"""After a restore, only refunds that the bank accepted are expected in its list of transfers."""

from holdfast.office.refunds.commands import retry_refund
from tests.integration.command_support.order_in_parts import Order
from tests.integration.workers.escrow.disputes.dispute_support import comes_again, paid_order, taken
from tests.workflow_support.banks import REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import refund_requested
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery.decisions import compare_transfers
from workers.recovery.store import find_known_transfers


def expected_at_the_bank(harness):
    with harness.engine.connect() as connection:
        return {decision.subject for decision in compare_transfers(find_known_transfers(connection), [])}


def test_refund_split_across_two_credits_is_expected_as_two_bank_transfers(cli, make_harness):
    bank = ScriptedBank(submit=[SETTLED])
    order = Order(cli, bank, make_harness(bank))
    order.gets(6_000, 4_000)
    order.combine()
    before = expected_at_the_bank(order.harness)
    order.refund({"s-1": 7_000})
    assert len(bank.submitted) == 2
    assert expected_at_the_bank(order.harness) - before == {
        transfer.end_to_end_id for transfer in bank.submitted
    }


def test_card_refund_is_not_expected_in_the_banks_list_of_transfers(cli, harness):
    shop = CardShop(harness)
    order = shop.order()
    shop.settle(line("payment", order))
    before = expected_at_the_bank(harness)
    harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 4_000}))
    shop.settle(line("refund", order, -4_000))
    assert harness.value("SELECT state FROM refunds WHERE shop_id = :shop", shop=shop.id) == "settled"
    assert expected_at_the_bank(harness) == before


class WholeRefund:
    """An order of 100.00 that is refunded in full."""

    def __init__(self, make_harness, *answers):
        self.bank = ScriptedBank(submit=answers)
        self.harness = make_harness(self.bank)
        self.shop = self.harness.a_shop()
        self.order, self.line = paid_order(self.harness, self.shop)
        self.harness.send_buyer_requests(
            refund_requested(self.shop, self.order, {"s-1": 10_000}, refund_id="r-1")
        )

    def retry(self):
        with self.harness.transactions.begin("retry") as work:
            retry_refund(work, shop_id=self.shop, origin="refund", refund_id="r-1")
        self.harness.run()

    def reported(self, *statuses, more_minor=0):
        """Return the discrepancies if the bank lists the submitted transfers with these statuses."""
        listed = [
            ListedTransfer(
                position=1,
                end_to_end_id=transfer.end_to_end_id,
                status=status,
                amount_minor=transfer.amount_minor + more_minor,
                currency=transfer.currency,
            )
            for transfer, status in zip(self.bank.submitted, statuses, strict=True)
        ]
        ids = {transfer.end_to_end_id for transfer in listed}
        with self.harness.engine.connect() as connection:
            decisions = compare_transfers(find_known_transfers(connection), listed)
        return [decision.what for decision in decisions if decision.subject in ids]


def test_each_attempt_of_a_partly_returned_refund_is_expected_with_its_amount(make_harness):
    refund = WholeRefund(make_harness, SETTLED)
    refund.bank.sends_back(refund.bank.submitted[0].end_to_end_id, returned_minor=9_700)
    refund.harness.collect_returns()
    assert refund.reported(BankStatus.RETURNED) == []
    refund.retry()
    assert [transfer.amount_minor for transfer in refund.bank.submitted] == [10_000, 9_700]
    statuses = (BankStatus.RETURNED, BankStatus.SETTLED)
    assert refund.reported(*statuses) == []
    assert refund.reported(*statuses, more_minor=300) == ["transfer_of_another_amount"] * 2


def test_refund_reduced_by_a_chargeback_is_expected_with_the_amounts_sent(make_harness):
    refund = WholeRefund(make_harness, REJECTED, SETTLED)
    taken(refund.harness, refund.order, refund.line, 4_000)
    assert refund.reported(BankStatus.REJECTED) == []
    refund.retry()
    assert refund.reported(BankStatus.REJECTED, BankStatus.SETTLED) == []
    comes_again(refund.harness, refund.order, 4_000)
    assert refund.reported(BankStatus.REJECTED, BankStatus.SETTLED) == []
    refund.retry()
    assert [transfer.amount_minor for transfer in refund.bank.submitted] == [10_000, 6_000, 4_000]
    assert refund.reported(BankStatus.REJECTED, BankStatus.SETTLED, BankStatus.SETTLED) == []
    assert len(refund.reported(BankStatus.SETTLED, BankStatus.REJECTED, BankStatus.SETTLED)) == 2
