"""Model steps for orders, credits and debits, including duplicates and reordering."""

from datetime import datetime
from typing import Any

import hypothesis.strategies as st
from sqlalchemy import text

from accounting.actions.store import Action, record_actions
from holdfast.office.suspense.commands import RepayDebt, SplitCredit
from tests.integration.model.clock_steps import TimePasses
from tests.integration.model.model_comparison import (
    AMOUNTS,
    BEGINNING,
    MINUTE,
    PERIOD_SECONDS,
    PICK,
    step,
    types_of,
)
from tests.integration.model.reference_ledger import OPEN_AT_BANK, Order
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    an_event,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_cancelled,
    order_data,
    order_delivered,
    order_paid,
)

MOST_ORDERS = 3
# What a shop's answer to the same key with other content looks like; a bank gets no answer.
OTHER_CONTENT: dict[str, dict[str, Any]] = {
    "order.paid": {"buyer_id": "somebody-else"},
    "bank.credited": {"booked_at": "2026-11-23T08:00:01Z"},
    "bank.debited": {"booked_at": "2026-11-23T08:00:01Z"},
    "dispute.opened": {"reason": "it came broken"},
    "dispute.resolved": {"refunds": [{"seller_id": "nobody", "amount": 999}]},
    "refund.requested": {"refunds": [{"seller_id": "nobody", "amount": 999}]},
    "withdrawal.requested": {"amount": 999},
    "order.delivered": {"order_id": "another"},
    "order.cancelled": {"order_id": "another"},
}
TERMS = st.fixed_dictionaries(
    {
        "fee_bps": st.integers(0, 10_000),
        "period_starts": st.sampled_from(["payment", "delivery"]),
        # One timer covers the whole wait.
        "delivery_days": st.sampled_from([1, 20]),
        "release_undelivered": st.booleans(),
        "refund_days": st.sampled_from([60, 2, 0]),
    }
)


def _as_recorded(terms):
    """An operator action leaves out a flag that is off."""
    return {name: value for name, value in terms.items() if value is not False}


class OrdersAndCredits(TimePasses):
    # Few orders, so that much happens to each; most are confirmed, and some are nearly over at once.
    @step(
        when=lambda self: len(self.books.orders) < MOST_ORDERS,
        amounts=st.lists(AMOUNTS, min_size=1, max_size=2),
        so_far=st.sampled_from(["paid", "credited", "due", "released"]),
        terms=TERMS,
        fee=st.none() | st.integers(0, 400),
    )
    def an_order_is_paid(
        self, amounts: list[int], so_far: str, terms: dict[str, Any], fee: int | None
    ) -> None:
        """On terms that the shop has just agreed; orders of before keep theirs."""
        before, self.books.terms = self.books.terms, terms
        changes = ", ".join(f"{name} = :{name}" for name in terms)
        self.harness.execute(f"UPDATE shops SET {changes} WHERE shop_id = :s", s=self.shop, **terms)
        if before != terms:
            details = {"before": _as_recorded(before), "after": _as_recorded(terms)}
            with self.engine.begin() as connection:
                record_actions(
                    connection,
                    [
                        Action(
                            operator="ada",
                            action="shop_terms_changed",
                            subject=self.shop,
                            why="",
                            details=details,
                        )
                    ],
                )
                # Its default is PostgreSQL's own clock.
                connection.execute(
                    text(
                        "UPDATE operator_actions SET acted_at = clock_timestamp()"
                        " WHERE action_id = (SELECT max(action_id) FROM operator_actions)"
                    )
                )
        data = order_data(splits=dict(zip(self.books.sellers, amounts, strict=False)))
        if fee is not None:
            data["splits"][0]["fee"] = min(fee, amounts[0])
        self._announce(data)
        if so_far in {"due", "released"} and terms["period_starts"] == "delivery":
            self.an_order_is_delivered(len(self.books.orders) - 1, "all")
        if so_far != "paid":
            self._credit(self.books.orders[-1].data)
        if so_far == "due":
            self.the_clock_jumps(PERIOD_SECONDS - 10 * MINUTE, "ring")
            self.the_clock_ticks(10, rings=0, early=False)
        elif so_far == "released":
            self.the_clock_jumps(PERIOD_SECONDS, "ring")

    @step(when=lambda self: self.books.orders, pick=PICK, whom=st.sampled_from(["all", "first", "last"]))
    def an_order_is_delivered(self, pick: int, whom: str) -> None:
        order = self._order(pick)
        sellers = list(order.holds)
        named = {"all": [], "first": sellers[:1], "last": sellers[-1:]}[whom]
        emitted = self._send("send_buyer_requests", order_delivered(self.shop, order.data, *named))
        scheduled = self.books.deliver(order, named or sellers)
        assert types_of(emitted)["delivery.rejected"] == (not scheduled)
        assert {
            event.data["seller_id"]: (
                datetime.fromisoformat(event.data["release_at"]) - BEGINNING
            ).total_seconds()
            for event in emitted
            if event.type == "hold.scheduled"
        } == {seller: order.holds[seller].reported_release_at for seller in scheduled}

    @step(when=lambda self: self.books.orders, pick=PICK)
    def an_order_is_cancelled(self, pick: int) -> None:
        order = self._order(pick)
        emitted = self._send("send_buyer_requests", order_cancelled(self.shop, order.data))
        assert set(types_of(emitted)) == {
            "order.closed" if self.books.cancel(order) else "cancellation.rejected"
        }

    @step(when=lambda self: len(self.books.orders) + len(self.unannounced) < MOST_ORDERS, amount=AMOUNTS)
    def money_comes_before_its_order(self, amount: int) -> None:
        data = order_data(splits={self.books.sellers[0]: amount})
        self.unannounced.append(data)
        self._credit(data)

    @step(when=lambda self: self.unannounced)
    def the_order_of_early_money_is_paid(self) -> None:
        self._announce(self.unannounced.pop())

    @step(when=lambda self: self._paid_alone(), pick=PICK)
    def the_bank_credits(self, pick: int) -> None:
        self._credit(self._paid_alone()[pick % len(self._paid_alone())].data)

    @step(
        when=lambda self: len(self.books.orders) + len(self.unannounced) <= MOST_ORDERS - 2,
        amounts=st.tuples(AMOUNTS, AMOUNTS),
    )
    def one_credit_pays_two_orders(self, amounts: tuple[int, int]) -> None:
        for seller, amount in zip(self.books.sellers, amounts, strict=True):
            self._announce(order_data(splits={seller: amount}))
        orders = self.books.orders[-2:]
        credit = self._stray_credit(sum(amounts))
        self._decide(SplitCredit, credit, order=[order.data["order_id"] for order in orders])
        self.books.split(credit, orders)

    @step(when=lambda self: any(order.shared_credit for order in self.books.orders))
    def the_bank_reverses_a_split_credit(self) -> None:
        credit = next(order.shared_credit for order in self.books.orders if order.shared_credit)
        self._send("send_bank_events", bank_debited(debit_data(credit, takes_back=credit["statement_line"])))
        self.books.reverse_split(credit)

    @step(when=lambda self: self.books.owed.total(), often=3, amount=AMOUNTS)
    def a_seller_repays_a_debt(self, amount: int) -> None:
        [(seller, _)] = self.books.owed.most_common(1)
        credit = self._stray_credit(amount)
        self._decide(RepayDebt, credit, seller=seller)
        self.books.repay(seller, credit)

    @step(when=lambda self: self._paid_alone() or self.unannounced, pick=PICK)
    def the_bank_takes_back(self, pick: int) -> None:
        known = [order.data for order in self._paid_alone()] + self.unannounced
        data = known[pick % len(known)]
        self._send("send_bank_events", bank_debited(debit_data(data)))
        self.books.debit(data)

    # Of orders without a second payment in suspense, which the sweep would match sooner or later.
    @step(when=lambda self: self._parted(), pick=PICK, credit=PICK, part=AMOUNTS)
    def the_bank_takes_a_part_back(self, pick: int, credit: int, part: int) -> None:
        order = self._parted()[pick % len(self._parted())]
        left = order.credits[credit % len(order.credits)]
        line = self.harness.execute(
            "SELECT statement_line FROM bank_credits JOIN payments USING (payment_id)"
            " WHERE order_id = :o AND bank_credits.amount_minor - taken_minor = :left",
            o=order.data["order_id"],
            left=left,
        )[0].statement_line
        part = min(part, left)
        event = bank_debited(debit_data(order.data, amount=part, takes_back=line))
        self._send("send_bank_events", event)
        for refund in self.books.take_part(order, left, part):
            self._submitted(refund)

    @step(when=lambda self: any(order.missing for order in self._parted()), often=2, pick=PICK)
    def the_part_comes_again(self, pick: int) -> None:
        parted = [order for order in self._parted() if order.missing]
        order = parted[pick % len(parted)]
        self._send("send_bank_events", bank_credited(credit_data(order.data, amount=order.missing)))
        for refund in self.books.part_comes_again(order):
            self._submitted(refund)

    @step(when=lambda self: self.sent, pick=PICK)
    def a_message_comes_again(self, pick: int) -> None:
        how, event = self.sent[pick % len(self.sent)]
        getattr(self.harness, how)(event)

    @step(when=lambda self: self.sent, pick=PICK, under_its_id=st.booleans())
    def a_message_comes_again_with_other_content(self, pick: int, *, under_its_id: bool) -> None:
        """Under its own id, or under a new one for the same order, withdrawal, dispute or statement line."""
        how, event = self.sent[pick % len(self.sent)]
        type_ = event.envelope.type
        data = {**event.envelope.data, **OTHER_CONTENT[type_]}  # type: ignore[dict-item]  # it is JSON
        event_id = event.envelope.id if under_its_id else fresh("e")
        emitted = getattr(self.harness, how)(an_event(event.envelope.source, type_, data, event_id=event_id))
        if how != "send_bank_events":
            (answer,) = emitted
            # A dispute that was refused, or is resolved, has its own words for a second attempt; one whose
            # resolution was refused is still open, and another resolution is judged anew.
            expected = {"conflicting_duplicate", "already_resolved"}
            if not under_its_id and data.get("dispute_id") in self.books.disputes:
                expected = {"conflicting_duplicate", "unknown_seller"}
            if not under_its_id and data.get("order_id") == "another":
                expected = {"unknown_order"}
            assert answer.type.endswith(".rejected"), answer
            assert answer.data["reason"] in expected, answer

    def _parted(self) -> list[Order]:
        """
        Return the funded orders whose credit the bank may partly reverse.

        Orders with a failed refund are excluded: the reversal would reduce that refund first, which the
        reference ledger does not model.
        """
        spare = self.books.spare_credits
        failed = [
            refund.order for refund in self.books.refunds if refund.state not in {"settled", *OPEN_AT_BANK}
        ]
        return [
            order
            for order in self._paid_alone()
            if order.funded and not spare[order.data["bank_reference"]] and order not in failed
        ]

    def _paid_alone(self) -> list[Order]:
        """Orders whose credit, if they have one, carries their own reference."""
        return [order for order in self.books.orders if order.shared_credit is None]

    def _stray_credit(self, amount: int) -> dict[str, Any]:
        credit = credit_data({"bank_reference": fresh("T"), "amount": amount, "currency": "CNY"})
        self._send("send_bank_events", bank_credited(credit))
        return credit

    def _decide(self, command: type[SplitCredit | RepayDebt], credit: dict[str, Any], **fields: Any) -> None:
        entry = {"bank": "sim", "line": credit["statement_line"]}
        execute(self.harness, command(**entry, shop=self.shop, why="the payer wrote", **fields))
        self.harness.run()

    def _announce(self, data: dict[str, Any]) -> None:
        self._send("send_orders", order_paid(self.shop, data))
        self.books.announce(data)
