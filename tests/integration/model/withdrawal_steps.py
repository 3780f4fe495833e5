"""Sellers withdraw, and the bank settles, rejects, falls silent or sends back."""

import hypothesis.strategies as st

from holdfast.office.sellers.commands import freeze_seller, unfreeze_seller
from schemas.outgoing import FreezeReason
from tests.integration.model.model_comparison import AMOUNTS, PICK, ModelComparison, step
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, fresh
from workers.payout.instructions import BankStatus

LOCKED_AFTER = 5


class WithdrawalsAtTheBank(ModelComparison):
    @step(often=2, pick=PICK, amount=AMOUNTS | st.just(0), knows=st.booleans())
    def a_seller_withdraws(self, pick: int, amount: int, *, knows: bool) -> None:
        """A number of units, or (0) all there is; somebody who does not know the password gets nothing."""
        seller = self.books.sellers[pick % 2]
        withdrawal_id = fresh("w")
        amount = amount or self.books.available[seller] or 1
        password = PASSWORD if knows else WRONG_PASSWORD
        event = self.platform.withdraws(seller, amount, withdrawal_id=withdrawal_id, password=password)
        (answer, *_) = self._send("seller_withdraws", event)
        if answer.type == "withdrawal.accepted":
            assert knows
            assert amount <= self.books.available[seller]
            self.books.wrong_passwords[seller] = 0
            end_to_end_id = self.harness.value(
                "SELECT end_to_end_id FROM transfers JOIN withdrawals USING (payout_id)"
                " WHERE withdrawal_id = :id",
                id=withdrawal_id,
            )
            self._submitted(self.books.reserve(seller, amount, end_to_end_id))
            return
        assert answer.type == "withdrawal.rejected"
        match answer.data["reason"]:
            case "locked":
                assert self.books.wrong_passwords[seller] >= LOCKED_AFTER
            case "wrong_password":
                assert not knows
                self.books.wrong_passwords[seller] += 1
            case "insufficient_funds":
                assert knows
                assert amount > self.books.available[seller]
                self.books.wrong_passwords[seller] = 0
            case other:
                raise AssertionError(other)

    @step(when=lambda self: any(self.books.available.values()), pick=PICK, silent=st.booleans())
    def a_frozen_seller_withdraws(self, pick: int, *, silent: bool) -> None:
        """The money is set aside, and leaves when the freeze ends."""
        seller = self.books.sellers[pick % 2]
        withdrawal_id = fresh("w")
        amount = self.books.available[seller]
        if not amount or self.books.wrong_passwords[seller] >= LOCKED_AFTER:
            return
        with self.harness.transactions.begin("freeze_seller") as step_:
            freeze_seller(step_, self.shop, seller, reason=FreezeReason.REVIEW, is_silent=silent)
        event = self.platform.withdraws(seller, amount, withdrawal_id=withdrawal_id)
        (answer, *others) = self._send("seller_withdraws", event)
        assert answer.data["reason"] == ("over_limit" if silent else "under_review")
        assert not others
        self.books.wrong_passwords[seller] = 0
        with self.harness.transactions.begin("unfreeze_seller") as step_:
            unfreeze_seller(step_, self.shop, seller)
        self.harness.run()
        end_to_end_id = self.harness.value(
            "SELECT end_to_end_id FROM transfers JOIN withdrawals USING (payout_id)"
            " WHERE withdrawal_id = :id",
            id=withdrawal_id,
        )
        self._submitted(self.books.reserve(seller, amount, end_to_end_id))

    @step(
        mood=st.sampled_from(["settle", "reject", "accept", "accept in silence", "lose"]),
        decided=st.none() | st.sampled_from([BankStatus.SETTLED, BankStatus.REJECTED]),
        is_asked=st.booleans(),
    )
    def the_bank_changes_its_behaviour(
        self, mood: str, decided: BankStatus | None, *, is_asked: bool
    ) -> None:
        """The bank may decide pending transfers and be queried, and then answers with another behaviour."""
        self.bank.mood = mood
        if decided is not None:
            self.bank.decides(decided)
        if is_asked:
            self._gather_timers()
            asking = [row for _, row in self.timers if row.command.startswith("check_")]
            self.timers = [timer for timer in self.timers if timer[1] not in asking]
            self._fire(asking)
            self._bank_was_asked()

    @step(when=lambda self: any(transfer.state == "settled" for transfer in self.books.at_bank), pick=PICK)
    def a_settled_transfer_comes_back(self, pick: int) -> None:
        settled = [at_bank for at_bank in self.books.at_bank if at_bank.state == "settled"]
        back = settled[pick % len(settled)]
        self.bank.sends_back(back.end_to_end_id)
        self.harness.collect_returns()
        self.books.book_return(back)
