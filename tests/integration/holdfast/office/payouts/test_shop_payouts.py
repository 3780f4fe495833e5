"""A shop's platform balance is paid out once, under dual control, and never includes others' money."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest
from sqlalchemy.exc import IntegrityError

from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from holdfast.office.payouts.platform_payout_commands import (
    ApproveShopPayout,
)
from tests.integration.command_support.command_runs import Holdfast, Ran, books_are_right
from tests.workflow_support.banks import NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    DESTINATION,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import side_by_side
from workers.payout.transfers.decisions import TransferSource

WHY = ("--why", "because")


@dataclass(frozen=True, slots=True)
class ShopWithFunds:
    """A shop with 100.00 CNY of fees, 50.00 recovered from a seller, and a registered bank account."""

    harness: Harness
    bank: ScriptedBank
    holdfast: Holdfast
    shop: str

    def proposes(self, amount: int, *, source: str = "fees", reference: str = "p-1", by: str = "ada") -> Ran:
        options = ("--from", source, "--amount", str(amount), "--currency", "CNY", "--to", "main")
        return self._payout("propose", reference, *options, "--by", by)

    def approves(self, reference: str = "p-1", *, by: str = "grace") -> Ran:
        ran = self._payout("approve", reference, "--by", by)
        self.harness.relay()
        return ran

    def rejects(self, reference: str = "p-1") -> Ran:
        return self._payout("reject", reference)

    def _payout(self, what: str, reference: str, *options: str) -> Ran:
        return self.holdfast("shop", "payout", what, self.shop, reference, *options, *WHY)

    @property
    def books(self) -> dict[str, int]:
        """The non-zero balances of the shop's own ledger accounts."""
        rows = self.harness.execute(
            "SELECT account, sum(net_minor) AS minor FROM balance_lines WHERE shop_id = :shop AND"
            " account IN ('fees', 'recovered', 'shop_in_payout') GROUP BY account",
            shop=self.shop,
        )
        return {row.account: int(row.minor) for row in rows if row.minor}

    def payable(self, source: TransferSource) -> int:
        with self.harness.engine.connect() as connection:
            return find_platform_balance(connection, self.shop, "CNY").payable_minor(source)


@pytest.fixture
def make_shop(
    holdfast: Holdfast, cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness]
) -> Iterator[Callable[[ScriptedBank], ShopWithFunds]]:
    """Return a function that creates a shop with a platform balance; audit the books afterwards."""

    def create(bank: ScriptedBank) -> ShopWithFunds:
        harness = make_harness(bank)
        shop = harness.a_shop(fee_bps=1_000)
        harness.released_order(shop, splits={"s-1": 100_000})
        claim = ("clawback", "add", "--shop", shop, "--seller", seller_of(harness, shop), "--amount", "5000")
        assert holdfast(*claim, "--currency", "CNY", "--id", "c-1", *WHY).err == ""
        account = ("shop", "destination", "add", shop, "main", "--file", "-")
        assert holdfast(*account, *WHY, stdin=json.dumps(DESTINATION)).exit_code == 0
        return ShopWithFunds(harness, bank, holdfast, shop)

    yield create
    books_are_right(holdfast)


def seller_of(harness: Harness, shop: str) -> str:
    """Enrol the seller who got the release, because the clawback command accepts only enrolled sellers."""
    harness.send_seller_requests(harness.platform(shop).enrols("s-1"))
    return "s-1"


@pytest.fixture
def funded_shop(make_shop: Callable[[ScriptedBank], ShopWithFunds]) -> ShopWithFunds:
    return make_shop(ScriptedBank())


ALL = {"fees": 10_000, "recovered": 5_000}
each_source = pytest.mark.parametrize("source", ["fees", "recovered"])


@each_source
def test_two_operators_pay_the_platform_balance_to_the_shops_account(
    funded_shop: ShopWithFunds, source: str
) -> None:
    proposed = funded_shop.proposes(4_000, source=source)
    assert (proposed.exit_code, proposed.err) == (0, "")
    assert funded_shop.books == ALL, "one name moves nothing"
    approved = funded_shop.approves()
    assert (approved.exit_code, approved.err) == (0, "")
    assert funded_shop.books == ALL | {source: ALL[source] - 4_000}
    [instruction] = funded_shop.bank.submitted
    assert (instruction.amount_minor, instruction.currency) == (4_000, "CNY")
    assert dict(instruction.destination) == DESTINATION
    [listed] = funded_shop.holdfast("shop", "payout", "list", funded_shop.shop, "--json").json["payouts"]
    assert (listed["state"], listed["transfer"], listed["destination"]) == (
        "approved",
        "settled",
        "DE89…3000",
    )
    period = ("--from", "2020-01-01T00:00:00Z", "--to", "2100-01-01T00:00:00Z")
    statement = funded_shop.holdfast("statement", "--shop", funded_shop.shop, *period, "--json").json
    moved = {
        (account["account"], line["amount"])
        for account in statement["accounts"]
        for line in account["movements"]
        if line["withdrawal_id"] == "p-1"
    }
    assert moved == {
        (source, -4_000),
        ("shop_in_payout", 4_000),
        ("shop_in_payout", -4_000),
        ("bank_cash", -4_000),
    }
    emitted = "SELECT count(*) FROM events WHERE shop_id = :s AND type NOT IN ('order.held', 'order.funded', "
    emitted += "'hold.released', 'seller.accepted', 'seller.debited')"
    assert funded_shop.harness.value(emitted, s=funded_shop.shop) == 0, "no event of the contract is about it"
    actions = funded_shop.harness.execute(
        "SELECT operator, action FROM operator_actions WHERE subject = :s ORDER BY action_id",
        s=f"{funded_shop.shop}/p-1",
    )
    assert [tuple(row) for row in actions] == [
        ("ada", "shop_payout_proposed"),
        ("grace", "shop_payout_approved"),
    ]


@each_source
def test_rejected_payout_returns_to_the_platform_balance(
    make_shop: Callable[[ScriptedBank], ShopWithFunds], source: str
) -> None:
    funded_shop = make_shop(ScriptedBank(submit=[REJECTED]))
    funded_shop.proposes(4_000, source=source)
    funded_shop.approves()
    assert funded_shop.books == ALL


@each_source
def test_returned_payout_goes_back_to_the_platform_balance(funded_shop: ShopWithFunds, source: str) -> None:
    funded_shop.proposes(4_000, source=source)
    funded_shop.approves()
    funded_shop.bank.sends_back(funded_shop.bank.submitted[0].end_to_end_id)
    funded_shop.harness.collect_returns()
    assert funded_shop.books == ALL
    assert funded_shop.payable(TransferSource(source)) == ALL[source]


def test_timed_out_shop_payout_is_polled_and_never_resent(
    make_shop: Callable[[ScriptedBank], ShopWithFunds],
) -> None:
    funded_shop = make_shop(ScriptedBank(submit=[NO_ANSWER], find=[PENDING, SETTLED]))
    funded_shop.proposes(4_000)
    funded_shop.approves()
    assert funded_shop.books == ALL | {"fees": 6_000, "shop_in_payout": 4_000}
    while any(row.command == "check_transfer" for row in funded_shop.harness.delayed):
        funded_shop.harness.fire_timers("check_transfer")
    assert funded_shop.books == ALL | {"fees": 6_000}
    assert len(funded_shop.bank.submitted) == 1


def test_proposer_cannot_approve_their_own_shop_payout(funded_shop: ShopWithFunds) -> None:
    funded_shop.proposes(4_000)
    for name in ("ada", " Ada "):
        assert funded_shop.approves(by=name).exit_code == 1
    assert funded_shop.books == ALL
    with pytest.raises(IntegrityError, match="two_names"):
        funded_shop.harness.execute(
            "UPDATE shop_payouts SET state = 'approved', decided_by = ' ADA', decided_at = now()"
            " WHERE shop_id = :s",
            s=funded_shop.shop,
        )


def test_repeated_commands_take_effect_once(funded_shop: ShopWithFunds) -> None:
    for _ in range(2):
        assert funded_shop.proposes(4_000).exit_code == 0
    assert funded_shop.proposes(4_001).exit_code == 1, "the same reference with other content"
    for _ in range(2):
        assert funded_shop.approves().exit_code == 0
    assert funded_shop.rejects().exit_code == 1
    assert len(funded_shop.bank.submitted) == 1
    assert funded_shop.books["fees"] == 6_000


def test_rejected_proposal_cannot_be_approved(funded_shop: ShopWithFunds) -> None:
    funded_shop.proposes(4_000)
    assert funded_shop.rejects().exit_code == 0
    assert funded_shop.approves().exit_code == 1
    assert (funded_shop.bank.submitted, funded_shop.books) == ([], ALL)


@each_source
def test_shop_payout_cannot_exceed_the_platform_balance(funded_shop: ShopWithFunds, source: str) -> None:
    refused = funded_shop.proposes(ALL[source] + 1, source=source)
    assert refused.exit_code == 1
    assert "can be paid out" in refused.err
    for reference in ("p-1", "p-2"):
        assert funded_shop.proposes(ALL[source], source=source, reference=reference).exit_code == 0
    assert funded_shop.approves("p-1").exit_code == 0
    assert funded_shop.approves("p-2").exit_code == 1, "the approval checks it again"
    assert funded_shop.payable(TransferSource(source)) == 0


def test_concurrent_approvals_cannot_overdraw_the_platform_balance(funded_shop: ShopWithFunds) -> None:
    for reference in ("p-1", "p-2"):
        funded_shop.proposes(7_000, reference=reference)

    def approve(reference: str) -> bool:
        command = ApproveShopPayout(shop=funded_shop.shop, reference=reference, why="because")
        try:
            execute(funded_shop.harness, command, operator="grace")
        except CommandFailed:
            return False
        return True

    assert sorted(side_by_side(lambda: approve("p-1"), lambda: approve("p-2"))) == [False, True]
    funded_shop.harness.run()
    assert funded_shop.books["fees"] == 3_000


def test_shop_payout_waits_while_payouts_are_paused(funded_shop: ShopWithFunds) -> None:
    funded_shop.holdfast("payouts", "pause", "--shop", funded_shop.shop, *WHY)
    funded_shop.proposes(4_000)
    funded_shop.approves()
    assert (funded_shop.bank.submitted, funded_shop.books["shop_in_payout"]) == ([], 4_000)
    funded_shop.holdfast.approved("payouts", "resume", "--shop", funded_shop.shop, *WHY)
    funded_shop.harness.relay()
    assert len(funded_shop.bank.submitted) == 1
    assert funded_shop.books == ALL | {"fees": 6_000}


def test_clawback_for_a_reversed_credit_is_not_payable_to_the_shop(funded_shop: ShopWithFunds) -> None:
    """
    The bank has already taken the reversed amount back, so paying the clawback to the shop would
    spend other sellers' money.
    """
    order = funded_shop.harness.released_order(funded_shop.shop, splits={"s-2": 20_000})
    funded_shop.harness.send_bank_events(bank_debited(debit_data(order)))
    assert funded_shop.books == {"fees": 10_000, "recovered": 25_000}
    assert funded_shop.payable(TransferSource.FEES) == 10_000
    assert funded_shop.payable(TransferSource.RECOVERED) == 5_000


def undo(funded_shop: ShopWithFunds, name: str) -> Ran:
    return funded_shop.holdfast(
        "clawback", "undo", "--shop", funded_shop.shop, name, *WHY, "--second-operator", "grace"
    )


def test_undoing_a_clawback_paid_to_the_shop_needs_cash_to_cover_it(
    funded_shop: ShopWithFunds,
) -> None:
    for source, amount in (("recovered", 5_000), ("fees", 10_000)):
        funded_shop.proposes(amount, source=source, reference=source)
        assert funded_shop.approves(source).exit_code == 0
    refused = undo(funded_shop, "c-1")
    assert refused.exit_code == 1, refused.err
    assert "covers 0.00 CNY" in refused.err, refused.err
    seller = funded_shop.harness.a_seller(funded_shop.harness.platform(funded_shop.shop))
    claim = ("clawback", "add", "--shop", funded_shop.shop, "--amount", "50.00 CNY", *WHY)
    assert funded_shop.holdfast(*claim, "--seller", seller, "--id", "owed").exit_code == 0
    assert undo(funded_shop, "c-1").exit_code == 1, "another seller's debt is no cash"
    assert undo(funded_shop, "owed").exit_code == 0, "waiving a debt needs none"
    assert funded_shop.holdfast(*claim, "--seller", "s-1", "--id", "taken").exit_code == 0
    assert undo(funded_shop, "c-1").exit_code == 0
    assert funded_shop.books == {}


def test_sellers_unpaid_debt_cannot_be_paid_out(funded_shop: ShopWithFunds) -> None:
    seller = funded_shop.harness.a_seller(funded_shop.harness.platform(funded_shop.shop))
    claim = ("clawback", "add", "--shop", funded_shop.shop, "--seller", seller, "--amount", "12000")
    funded_shop.holdfast(*claim, "--currency", "CNY", "--id", "c-2", *WHY)
    assert funded_shop.books == {"fees": 10_000, "recovered": 17_000}
    assert funded_shop.payable(TransferSource.RECOVERED) == 15_000, (
        "fees and what was taken: no more is at the bank"
    )


def test_order_released_before_its_bank_credit_reduces_the_shops_payable_fees(
    funded_shop: ShopWithFunds,
) -> None:
    funded_shop.harness.execute(
        "UPDATE shops SET funding = 'announced' WHERE shop_id = :s", s=funded_shop.shop
    )
    order = order_data(splits={"s-3": 10_000})
    funded_shop.harness.send_orders(order_paid(funded_shop.shop, order))
    assert funded_shop.payable(TransferSource.FEES) == 10_000, "an order on hold does not reduce them"
    funded_shop.harness.pass_protection(funded_shop.shop, str(order["order_id"]))
    funded_shop.harness.fire_timers("release_hold")
    assert funded_shop.books["fees"] == 11_000
    assert funded_shop.payable(TransferSource.FEES) == 6_000, (
        "15.00 more are withdrawable than that order brought"
    )


def test_chargeback_of_an_open_hold_does_not_reduce_the_payable_fees(funded_shop: ShopWithFunds) -> None:
    """The seller's hold shrinks by the same amount, so the shop has nothing to cover."""
    order = order_data(splits={"s-3": 30_000})
    line = fresh("line")
    funded_shop.harness.send_orders(order_paid(funded_shop.shop, order))
    funded_shop.harness.send_bank_events(bank_credited(credit_data(order, statement_line=line)))
    for amount in (20_000, 10_000):
        debit = debit_data(order, amount=amount, takes_back=line, statement_line=fresh("debit"))
        funded_shop.harness.send_bank_events(bank_debited(debit))
        assert funded_shop.payable(TransferSource.FEES) == 10_000


def test_chargeback_after_the_fees_were_paid_out_is_the_shops_debt(funded_shop: ShopWithFunds) -> None:
    order = funded_shop.harness.released_order(funded_shop.shop, splits={"s-2": 20_000})
    funded_shop.proposes(12_000)
    funded_shop.approves()
    assert "fees" not in funded_shop.books
    funded_shop.harness.send_bank_events(bank_debited(debit_data(order)))
    assert funded_shop.books == {"fees": -2_000, "recovered": 25_000}
    assert funded_shop.payable(TransferSource.FEES) == 0
    assert funded_shop.payable(TransferSource.RECOVERED) == 3_000
    funded_shop.harness.released_order(funded_shop.shop, splits={"s-1": 30_000})
    assert funded_shop.payable(TransferSource.FEES) == 1_000, "new fees cover it first"


def test_shop_account_is_validated_stored_encrypted_and_shown_masked(funded_shop: ShopWithFunds) -> None:
    wrong = DESTINATION | {"iban": "DE89370400440532013001"}
    add = ("shop", "destination", "add", funded_shop.shop)
    ran = funded_shop.holdfast(*add, "other", "--file", "-", *WHY, stdin=json.dumps(wrong))
    assert ran.exit_code == 2
    assert "DE8937" not in ran.err
    assert ran.err.count("\n") == 1
    assert (
        funded_shop.holdfast(*add, "main", "--file", "-", *WHY, stdin=json.dumps(DESTINATION)).exit_code == 0
    )
    other = DESTINATION | {"holder_name": "Somebody Else"}
    assert funded_shop.holdfast(*add, "main", "--file", "-", *WHY, stdin=json.dumps(other)).exit_code == 1
    shown = funded_shop.holdfast("shop", "destination", "list", funded_shop.shop)
    assert "DE89…3000" in shown.out
    stored = funded_shop.harness.value(
        "SELECT encode(details_encrypted, 'escape') FROM destinations WHERE shop_id = :s AND seller_id = ''",
        s=funded_shop.shop,
    )
    assert DESTINATION["iban"] not in stored + shown.out
    assert funded_shop.proposes(1, reference=fresh("p")).exit_code == 0
    unknown = ("--from", "fees", "--amount", "1", "--currency", "CNY", "--to", "nowhere")
    assert (
        funded_shop.holdfast("shop", "payout", "propose", funded_shop.shop, "p-9", *unknown, *WHY).exit_code
        == 1
    )
