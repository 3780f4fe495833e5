"""A shop whose withdrawals wait for a batch."""

from holdfast.office.payouts.batches import commands
from holdfast.office.sellers.password_commands import ResetPassword
from tests.integration.workers.payout.identity.verification.verification_support import (
    ago,
    paid,
    require,
    run,
)
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    OVER_LIMIT,
    let_time_pass,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.events import fresh


class Shop:
    """Its daily limit is 10.00, and each seller has 100.00."""

    def __init__(self, harness, platform):
        self.harness = harness
        self.platform = platform
        self.id = platform.shop
        self.sellers = []
        set_limits(harness, self.id, scope="shop", per_day=1_000)

    def seller(self):
        self.sellers.append(self.harness.a_seller(self.platform, available=10_000))
        return self.sellers[-1]

    def send(self, event):
        assert "seller.rejected" not in {answer.type for answer in self.harness.send_seller_requests(event)}

    def withdraw(self, seller, amount=6_000, **more):
        request = self.platform.withdraws(seller, amount, withdrawal_id=(name := fresh("w")), **more)
        assert withdrawal_answers(self.harness.seller_withdraws(request)) == [OVER_LIMIT]
        return name

    def review(self, verdict, name, *operators):
        for operator in operators:
            run(self.harness, verdict(shop=self.id, withdrawal=name, why="x"), operator=operator)

    def reset(self, seller):
        self.send(request := self.platform.requests_reset(seller))
        reset = ResetPassword(
            shop=self.id, seller=seller, event=request.envelope.id, identity_check="a call", why="x"
        )
        for operator in ("ada", "ben"):
            run(self.harness, reset, operator=operator)

    def verify_all(self):
        require(self.harness, self.platform)
        for seller in self.sellers:
            self.send(self.platform.verdict(seller, decided_at=ago(60)))

    def batch(self):
        return run(self.harness, commands.ApproveWithdrawalBatch(shop=self.id, currency="CNY", why="x"))

    def left_out(self):
        return {row["withdrawal"]: row["reasons"] for row in self.batch().data["left_out"]}

    def paid(self):
        """Let every cooling-off end; return the amounts that the bank was asked to pay."""
        for seller in self.sellers:
            let_time_pass(self.harness, seller)
        self.harness.fire_timers("resume_withdrawal")
        return sorted(paid(self.harness))
