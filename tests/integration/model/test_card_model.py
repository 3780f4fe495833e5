"""Model-based test of card payments: settlements, their credits, deposits and refunds in any order."""

from dataclasses import dataclass, field

import hypothesis.strategies as st
import pytest
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test

from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from holdfast.office.refunds.commands import SettleRefund
from tests.integration.model.model_comparison import (
    AMOUNTS,
    EXAMPLES,
    IS_LONG_RUN,
    PICK,
    SEED,
    STEPS,
    forget_everything,
    step,
    steps_of,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cached_plans import run_audit_with_cached_plans
from tests.workflow_support.cards import CardShop, audit_findings, line, parts_of, provider_settled
from tests.workflow_support.events import fresh, order_paid, refund_requested
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.shop_books import assert_books_agree

FEES = st.integers(0, 20)


@dataclass
class Payment:
    """A card payment as the provider knows it."""

    order: dict
    credited: int
    refunded: int = 0
    is_announced: bool = False
    has_won_dispute: bool = False


@dataclass
class Payout:
    id: str
    net: int
    parts: list
    unsent: list
    entry: str | None = None


@dataclass
class ProviderBooks:
    """The reference: what the provider has done, in its own order."""

    payments: list[Payment] = field(default_factory=list)
    lines: list[dict] = field(default_factory=list)
    payouts: list[Payout] = field(default_factory=list)
    fees: int = 0
    reserve: int = 0


class Cards(RuleBasedStateMachine):
    """Holdfast gets every event late and in any order. At the end it must agree with the provider."""

    @initialize(funding=st.sampled_from(["confirmed", "announced"]))
    def begin(self, funding):
        forget_everything(self.engine)
        self.harness = Harness(self.engine)
        self.shop = CardShop(self.harness, funding=funding)
        self.books = ProviderBooks()
        self.deposits = 0
        self.is_confirmed = funding == "confirmed"
        self.was_debited = False

    @rule(data=st.data())
    def something_happens(self, data):
        possible = [step for step in steps_of(Cards) if step.can_happen(self)]
        chosen = data.draw(st.sampled_from(possible), label="step")
        getattr(self, chosen.name)(
            **{name: data.draw(need, label=name) for name, need in chosen.needs.items()}
        )

    @step(
        when=lambda self: len(self.books.payments) < 4, often=2, amount=AMOUNTS, fee=FEES, now=st.booleans()
    )
    def a_buyer_pays(self, amount, fee, now):
        self.books.payments.append(payment := Payment(self.shop.order_data(amount), amount))
        self._line("payment", payment.order, amount, fee)
        if now:
            self._announce(payment)

    @step(when=lambda self: self.books.payments, pick=PICK)
    def an_order_arrives_or_falls_due(self, pick):
        payment = self._payment(pick)
        if payment.is_announced:
            self.shop.release(payment.order)
        self._announce(payment)

    @step(
        when=lambda self: self.books.payments,
        often=2,
        pick=PICK,
        amount=AMOUNTS,
        fee=st.none() | st.integers(-3, 3),
    )
    def the_shop_refunds(self, pick, amount, fee):
        """Without a fee, the shop repays the buyer itself if Holdfast lets it."""
        payment = self._payment(pick)
        amount = 0 if payment.has_won_dispute else min(amount, payment.credited - payment.refunded)
        if payment.is_announced and amount and payment.credited == payment.order["amount"]:
            asked = refund_requested(
                self.shop.id, payment.order, {"s-1": amount}, refund_id=(id_ := fresh("r"))
            )
            if any(event.type == "refund.accepted" for event in self.harness.send_buyer_requests(asked)):
                payment.refunded += amount
                if fee is None and self._settle_by_hand(id_):
                    self.deposits += amount
                else:
                    self._line("refund", payment.order, -amount, fee or 0)

    @step(when=lambda self: self.books.payments, pick=PICK, amount=AMOUNTS, fee=FEES)
    def a_buyer_charges_back(self, pick, amount, fee):
        payment = self._payment(pick)
        if not (payment.refunded or payment.has_won_dispute) and (amount := min(amount, payment.credited)):
            payment.credited -= amount
            self._line("chargeback", payment.order, -amount, fee)

    @step(when=lambda self: self._charged_back(), pick=PICK, fee=st.integers(-20, 3))
    def the_shop_wins_a_dispute(self, pick, fee):
        payment = self._charged_back()[pick % len(self._charged_back())]
        self._line("chargeback_reversal", payment.order, payment.order["amount"] - payment.credited, fee)
        payment.credited = payment.order["amount"]
        payment.has_won_dispute = True

    @step(
        amount=st.integers(-30, 30).filter(bool),
        kind=st.sampled_from(["fee", "reserve"]),
        fee=st.integers(0, 2),
    )
    def the_provider_keeps_or_returns_money(self, amount, kind, fee):
        if kind == "reserve":
            self.books.reserve += amount
        else:
            self.books.fees += amount
        self._line(kind, None, -amount, fee)

    @step(when=lambda self: self.books.lines, often=3, at_once=st.booleans())
    def the_provider_settles(self, at_once):
        lines, self.books.lines, id_ = self.books.lines, [], fresh("po")
        parts = parts_of(self.shop.provider, id_, lines, per_part=2)
        self.books.payouts.append(payout := Payout(id_, parts[0]["net"], parts, parts[:]))
        if at_once:
            self._complete(payout)

    @step(when=lambda self: self.books.payouts, pick=PICK, part=PICK)
    def a_part_arrives_perhaps_again(self, pick, part):
        payout = self._payout(pick)
        data = payout.parts[part % len(payout.parts)]
        payout.unsent = [unsent for unsent in payout.unsent if unsent is not data]
        self.harness.send_bank_events(provider_settled(data))

    @step(when=lambda self: self.books.payouts, pick=PICK)
    def the_bank_books_a_payout_or_reverses_it(self, pick):
        payout = self._payout(pick)
        if payout.entry is None:
            self._pay(payout)
        elif payout.net > 0:
            self.was_debited = True
            self.shop.entry(-payout.net, takes_back=payout.entry)
            payout.entry = None

    @step(amount=AMOUNTS)
    def the_shop_pays_in(self, amount):
        self.deposits += amount
        self.shop.deposit(amount)

    @invariant()
    def nobody_elses_money_is_used(self):
        """Cash falls short of the requirement only by what the bank has debited or the shop has risked."""
        if not hasattr(self, "shop"):
            return
        self.shop.scan()
        assert self.shop.surplus() <= 0
        if self.is_confirmed and not self.was_debited:
            with self.engine.connect() as connection:
                balance = find_platform_balance(connection, self.shop.id, "CNY")
            assert self.shop.surplus() == 0
            assert min(balance.fees_minor, balance.cover_minor) >= balance.overdrawn_minor
        assert self.harness.bank.submitted == []

    def teardown(self):
        if not hasattr(self, "shop"):
            return
        assert self._findings() == {}
        if self.books.lines:
            self.the_provider_settles(at_once=False)
        for payment in self.books.payments:
            self._announce(payment)
        for payout in self.books.payouts:
            self._complete(payout)
        self.the_shop_pays_in(10_000)
        self.shop.scan()
        books = self.books
        balances = self.shop.balances()
        assert self.shop.credited(*(payment.order for payment in books.payments)) == [
            payment.credited for payment in books.payments
        ]
        names = ("fees", "provider_reserve", "clearing", "suspense", "refundable")
        assert [balances.get(name, 0) for name in names] == [
            self.deposits - books.fees,
            -books.reserve,
            0,
            0,
            0,
        ]
        assert self.shop.surplus() == 0
        assert self._findings() == {}
        assert find_violations(self.engine) == {}
        assert_books_agree(self.engine)
        self.harness.close()

    def _findings(self):
        self.harness.execute("UPDATE outbox SET published_at = clock_timestamp() WHERE published_at IS NULL")
        return audit_findings(self.audit_engine, run_audit_with_cached_plans)

    def _payment(self, pick):
        return self.books.payments[pick % len(self.books.payments)]

    def _settle_by_hand(self, refund_id):
        try:
            return self.shop.command(SettleRefund(shop=self.shop.id, refund=refund_id, why="repaid in cash"))
        except CommandFailed:
            return None

    def _charged_back(self):
        return [payment for payment in self.books.payments if payment.credited < payment.order["amount"]]

    def _payout(self, pick):
        return self.books.payouts[pick % len(self.books.payouts)]

    def _line(self, kind, order, gross, fee):
        self.books.fees += fee
        self.books.lines.append(line(kind, order, gross, fee))

    def _announce(self, payment):
        self.harness.send_orders(order_paid(self.shop.id, payment.order))
        payment.is_announced = True

    def _pay(self, payout):
        if payout.net:
            self.was_debited |= payout.net < 0
            payout.entry = self.shop.entry(payout.net, payout.id)

    def _complete(self, payout):
        if payout.unsent:
            self.harness.send_bank_events(*map(provider_settled, payout.unsent))
            payout.unsent = []
        if payout.entry is None:
            self._pay(payout)


@pytest.fixture(scope="module", autouse=True)
def _audit_engine(database_url):
    """The audit's own sessions, which keep its plans."""
    with database_engine(database_url) as Cards.audit_engine:
        yield


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("examples", [EXAMPLES] if IS_LONG_RUN else [4, EXAMPLES // 2])
@pytest.mark.timeout(0 if IS_LONG_RUN else 600)
def test_card_payments_match_the_providers_books_in_any_event_order(engine, examples):
    print(f"HOLDFAST_MODEL_SEED={SEED} repeats this run")  # noqa: T201 - pytest shows it with a failure
    Cards.engine = engine
    run_state_machine_as_test(
        seed(SEED)(Cards),
        settings=settings(
            max_examples=examples,
            stateful_step_count=STEPS,
            deadline=None,
            database=None,
            print_blob=True,
            phases=[Phase.generate],
            report_multiple_bugs=False,
            suppress_health_check=list(HealthCheck),
        ),
    )
