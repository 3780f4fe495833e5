"""Import a payout that the bank made, the database lost, and nobody resends."""

from dataclasses import dataclass
from uuid import UUID

import pytest

from accounting.actions.store import Action, record_actions
from holdfast.office.payouts import commands as payout_adoptions
from tests.integration.command_support.command_runs import Holdfast, books_are_right, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import (
    WHY,
    HarnessFactory,
    ListingBank,
    lost_payout,
    reported,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import SellersPlatform, fresh
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import met_at_a_lock
from workers.payout.instructions import BankStatus

# --- taken back into the books --------------------------------------------------------------------


@pytest.fixture
def lost(make_harness: HarnessFactory, bank: ListingBank) -> LostPayout:
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop(fee_bps=0))
    seller = harness.a_seller(platform, available=10_000)
    withdrawal = fresh("w")
    return LostPayout(
        harness=harness,
        platform=platform,
        seller=seller,
        withdrawal=withdrawal,
        end_to_end_id=lost_payout(bank, platform.shop, withdrawal, 4_000),
    )


@dataclass(frozen=True, slots=True)
class LostPayout:
    """A payout of 4,000 that the bank made, to a seller who has 10,000 available in this database."""

    harness: Harness
    platform: SellersPlatform
    seller: str
    withdrawal: str
    end_to_end_id: str

    @property
    def named(self) -> tuple[str, ...]:
        withdrawal_options = ("--shop", self.platform.shop, "--withdrawal", self.withdrawal)
        return (
            "recover",
            "import",
            "payout",
            *withdrawal_options,
            "--seller",
            self.seller,
            "--destination",
            "d-1",
            *WHY,
        )

    @property
    def mark(self) -> int:
        return outbox_mark(self.harness)

    def has(self) -> dict[str, int]:
        return {
            account: minor
            for account, minor in balance(self.harness.engine, self.platform.shop, self.seller).items()
            if minor and account in {"available", "in_payout", "receivable", "bank_cash"}
        }

    def spends(self, amount: int) -> None:
        emitted = self.harness.seller_withdraws(self.platform.withdraws(self.seller, amount))
        assert emitted[-1].type == "payout.settled"


def test_lost_payout_that_is_never_resent_is_imported_once(
    cli: Holdfast, bank: ListingBank, lost: LostPayout
) -> None:
    mark = lost.mark
    dry = cli(*lost.named, "--dry-run", "--json")
    assert dry.exit_code == 0
    assert dry.json["amount"] == 4_000
    assert dry.json["owed"] == 0
    assert dry.json["dry_run"] is True
    assert lost.has() == {"available": 10_000}, "nothing is changed"
    assert lost.mark == mark, "nothing is changed"
    first = cli(*lost.named, "--json")
    assert first.exit_code == 0
    assert first.json["again"] is False
    assert first.json["at_bank"] == "settled"
    assert lost.has() == {"available": 6_000, "in_payout": 4_000}
    assert reported(cli, bank) == {}
    for again in (cli(*lost.named, "--json"), cli(*lost.named, "--dry-run", "--json")):
        assert again.exit_code == 0
        assert again.json["again"] is True
    relay_since(lost.harness, mark)
    assert lost.has() == {"available": 6_000, "bank_cash": 4_000}
    assert types_since(lost.harness, lost.withdrawal) == [
        "withdrawal.accepted",
        "payout.submitted",
        "payout.settled",
    ]
    assert bank.amounts == {lost.end_to_end_id: (4_000, "CNY")}, "nothing was sent"
    actions = cli("trace", "--shop", lost.platform.shop, "--withdrawal", lost.withdrawal, "--json").json
    assert [(a["operator"], a["action"]) for a in actions["actions"]] == [("ada", "payout_adopted")]
    books_are_right(cli)


def types_since(harness: Harness, withdrawal: str) -> list[str]:
    return [
        row.type
        for row in harness.execute(
            "SELECT type FROM events WHERE data ->> 'withdrawal_id' = :w ORDER BY occurred_at, type DESC",
            w=withdrawal,
        )
    ]


def test_import_above_the_balance_leaves_a_debt_that_the_next_release_repays(
    cli: Holdfast, lost: LostPayout
) -> None:
    """
    The balance can be too low after a restore, because the orders that funded the payout are resent
    and held for a whole protection period again.
    """
    lost.spends(9_000)
    mark = lost.mark
    assert cli(*lost.named, "--json").json["owed"] == 3_000
    relay_since(lost.harness, mark)
    assert lost.has() == {"bank_cash": 13_000, "receivable": -3_000}
    books_are_right(cli)
    lost.harness.released_order(lost.platform.shop, splits={lost.seller: 5_000})
    assert lost.has() == {"bank_cash": 13_000, "available": 2_000}
    books_are_right(cli)


@pytest.mark.parametrize("released", [0, 2_000, 5_000])
def test_returned_imported_payout_first_repays_the_debt_that_its_import_created(
    cli: Holdfast, bank: ListingBank, lost: LostPayout, released: int
) -> None:
    """
    Otherwise the seller could withdraw the returned money while the orders that funded the payout
    are still held.
    """
    lost.spends(9_000)
    mark = lost.mark
    assert cli(*lost.named).exit_code == 0
    relay_since(lost.harness, mark)
    if released:
        lost.harness.released_order(lost.platform.shop, splits={lost.seller: released})
    bank.sends_back(lost.end_to_end_id)
    lost.harness.collect_returns()
    # Of 10,000 it has spent 9,000; 1,000 of the payout was its own.
    assert lost.has() == {"bank_cash": 9_000, "available": 1_000 + released}
    books_are_right(cli)


def test_importing_an_already_returned_payout_changes_no_balance(
    cli: Holdfast, bank: ListingBank, lost: LostPayout
) -> None:
    lost.spends(10_000)
    bank.sends_back(lost.end_to_end_id)
    mark = lost.mark
    assert cli(*lost.named, "--json").json["owed"] == 4_000
    relay_since(lost.harness, mark)
    assert lost.has() == {"bank_cash": 10_000}
    books_are_right(cli)


def test_late_resend_by_the_shop_gets_the_same_answer_and_pays_nothing(
    cli: Holdfast, bank: ListingBank, lost: LostPayout
) -> None:
    mark = lost.mark
    assert cli(*lost.named).exit_code == 0
    relay_since(lost.harness, mark)
    again = lost.platform.withdraws(lost.seller, 4_000, withdrawal_id=lost.withdrawal)
    assert {emitted.type for emitted in lost.harness.seller_withdraws(again)} == {"withdrawal.accepted"}
    other = lost.platform.withdraws(lost.seller, 4_001, withdrawal_id=lost.withdrawal)
    [emitted] = lost.harness.seller_withdraws(other)
    assert emitted.data["reason"] == "conflicting_duplicate"
    assert lost.has() == {"available": 6_000, "bank_cash": 4_000}
    books_are_right(cli)


def test_lost_payout_can_be_imported_even_if_its_resent_withdrawal_was_rejected(
    cli: Holdfast, bank: ListingBank, lost: LostPayout
) -> None:
    lost.spends(7_000)
    refused = lost.platform.withdraws(lost.seller, 4_000, withdrawal_id=lost.withdrawal)
    assert lost.harness.seller_withdraws(refused)[-1].data["reason"] == "insufficient_funds"
    mark = lost.mark
    assert cli(*lost.named, "--json").json["owed"] == 1_000
    relay_since(lost.harness, mark)
    assert reported(cli, bank) == {}
    assert lost.has() == {"bank_cash": 11_000, "receivable": -1_000}
    emitted = types_since(lost.harness, lost.withdrawal)
    assert sorted(emitted) == [
        "payout.settled",
        "payout.submitted",
        "withdrawal.accepted",
        "withdrawal.rejected",
    ]
    assert {event.type for event in lost.harness.seller_withdraws(refused)} == {
        "withdrawal.rejected",
        "withdrawal.accepted",
    }
    books_are_right(cli)


@pytest.mark.parametrize("state", ["checking", "pending", "accepted"])
def test_resent_request_in_progress_is_left_to_the_workers(
    cli: Holdfast, bank: ListingBank, lost: LostPayout, state: str
) -> None:
    resent = lost.platform.withdraws(lost.seller, 4_000, withdrawal_id=lost.withdrawal)
    if state == "checking":
        lost.harness.book_withdrawals(resent)
    else:
        if state == "pending":
            limits = ("--currency", "CNY", "--per-withdrawal", "1000")
            cli("seller", "limits", lost.platform.shop, lost.seller, *limits)
        else:
            # It goes out under the id that the bank knows.
            del bank.statuses[lost.end_to_end_id]
        lost.harness.seller_withdraws(resent)
    before = lost.harness.value("SELECT count(*) FROM postings")
    ran = cli(*lost.named)
    assert ran.exit_code == 1
    assert state in ran.err
    assert lost.harness.value("SELECT count(*) FROM postings") == before


@pytest.mark.parametrize(
    ("option", "value", "message"),
    [
        ("--withdrawal", "w-other", "the bank has no transfer"),
        ("--shop", "other", "the bank has no transfer"),
        ("--seller", "s-other", "no seller"),
        ("--destination", "d-other", "no destination"),
    ],
)
def test_import_with_a_mistyped_option_changes_nothing(
    cli: Holdfast, lost: LostPayout, option: str, value: str, message: str
) -> None:
    named = list(lost.named)
    named[named.index(option) + 1] = value
    before = lost.has()
    ran = cli(*named)
    assert ran.exit_code == 1, ran.err
    assert message in ran.err, ran.err
    assert lost.has() == before


def test_payout_rejected_by_the_bank_is_not_imported(
    cli: Holdfast, bank: ListingBank, lost: LostPayout
) -> None:
    bank.statuses[lost.end_to_end_id] = BankStatus.REJECTED
    assert cli(*lost.named).exit_code == 1
    assert lost.has() == {"available": 10_000}


def test_large_import_needs_an_approver(cli: Holdfast, bank: ListingBank, lost: LostPayout) -> None:
    bank.amounts[lost.end_to_end_id] = (200_000, "CNY")
    assert cli(*lost.named).exit_code == 2
    assert cli(*lost.named, "--second-operator", "ada").exit_code == 1
    assert cli(*lost.named, "--second-operator", "grace").exit_code == 0


def test_concurrent_imports_book_once(cli: Holdfast, lost: LostPayout) -> None:
    payout = payout_adoptions.LostPayout(
        payout_id=UUID(lost.end_to_end_id),
        shop_id=lost.platform.shop,
        withdrawal_id=lost.withdrawal,
        event_id=lost.end_to_end_id,
        seller_id=lost.seller,
        destination_id="d-1",
        amount_minor=4_000,
        currency="CNY",
    )
    outcomes: list[bool] = []

    def adopt() -> None:
        with lost.harness.transactions.begin("adopt_transfer") as work:
            outcomes.append(payout_adoptions.adopt_payout(work, payout).again)
            details = {"payout_id": payout.payout_id}
            record_actions(
                work.connection,
                [Action(operator="ada", action="payout_adopted", subject="it", why="why", details=details)],
            )

    met_at_a_lock(
        lost.harness.engine,
        "SELECT 1 FROM sellers WHERE (shop_id, seller_id) = (:shop, :seller) FOR UPDATE",
        adopt,
        adopt,
        shop=lost.platform.shop,
        seller=lost.seller,
    )
    assert sorted(outcomes) == [False, True]
    assert lost.has() == {"available": 6_000, "in_payout": 4_000}
