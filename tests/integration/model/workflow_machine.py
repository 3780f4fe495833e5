"""
Hypothesis state machine comparing the real handlers on PostgreSQL with the reference ledger.

After every step each account must hold exactly what the books say, each hold must be in its state, and
every check of the audit must pass.
"""

import hypothesis.strategies as st
from hypothesis.stateful import invariant, rule

from tests.integration.model.clock_steps import TimePasses
from tests.integration.model.dispute_steps import DisputesAndRefunds
from tests.integration.model.model_comparison import steps_of
from tests.integration.model.order_steps import OrdersAndCredits
from tests.integration.model.withdrawal_steps import WithdrawalsAtTheBank
from tests.workflow_support.cached_plans import run_audit_with_cached_plans
from tests.workflow_support.harness import Harness

# No relay runs here, and a jump of the clock moves the times that a link of the chain fixes.
_DONE_BY_THE_RELAY = {"postings_are_chained_in_time", "nothing_sealed_is_kept"}
_STEPS = steps_of(OrdersAndCredits, TimePasses, DisputesAndRefunds, WithdrawalsAtTheBank)


class Workflow(OrdersAndCredits, DisputesAndRefunds, WithdrawalsAtTheBank):
    """
    One rule chooses among all steps.

    With a rule each, Hypothesis would leave out a random half of them in every run, and hardly any would
    get as far as a credit that goes and comes again.
    """

    @rule(data=st.data())
    def something_happens(self, data: st.DataObject) -> None:
        possible = [step for step in _STEPS if step.can_happen(self)]
        chosen = data.draw(st.sampled_from(possible), label="step")
        needed = {name: data.draw(need, label=name) for name, need in chosen.needs.items()}
        getattr(self, chosen.name)(**needed)

    # What must be true after every step.

    @invariant()
    def every_account_holds_what_the_books_say(self) -> None:
        if hasattr(self, "books"):
            assert _ledger(self.harness) == self.books.accounts()

    @invariant()
    def every_hold_is_in_its_state(self) -> None:
        if not hasattr(self, "books"):
            return
        rows = self.harness.execute("SELECT order_id, seller_id, state, refunded_minor, fee_minor FROM holds")
        assert {tuple(row) for row in rows} == {
            (order.data["order_id"], seller, hold.state, hold.refunded, hold.fee)
            for order in self.books.orders
            for seller, hold in order.holds.items()
        }

    @invariant()
    def the_audit_passes(self) -> None:
        """The outbox counts as published, because the harness collected it."""
        if not hasattr(self, "books"):
            return
        self.harness.execute("UPDATE outbox SET published_at = clock_timestamp() WHERE published_at IS NULL")
        with self.audit_engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
            broken = [
                finding
                for finding in run_audit_with_cached_plans(connection)
                if not finding.ok and finding.check.name not in _DONE_BY_THE_RELAY
            ]
        assert not broken, [(finding.check.name, finding.examples) for finding in broken]


def _ledger(harness: Harness) -> dict[tuple[str, str], int]:
    """Return every account's balance except cash and received, which follow from the others."""
    rows = harness.execute(
        """
        SELECT CASE WHEN account IN ('held', 'available', 'in_payout', 'refundable', 'receivable')
                    THEN seller_id ELSE '' END AS owner,
               account, sum(credit_minor) - sum(debit_minor) AS minor
        FROM entries WHERE account NOT IN ('bank_cash', 'received')
        GROUP BY 1, 2 HAVING sum(credit_minor) <> sum(debit_minor)
        """
    )
    return {(row.owner, row.account): int(row.minor) for row in rows}
