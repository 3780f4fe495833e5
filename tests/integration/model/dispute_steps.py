"""Buyers ask for their money: disputes are opened and resolved, and refunds are requested."""

from collections.abc import Sequence

import hypothesis.strategies as st

from tests.integration.model.model_comparison import AMOUNTS, PICK, ModelComparison, step, types_of
from tests.integration.model.reference_ledger import Order
from tests.workflow_support.events import dispute_opened, dispute_resolved, fresh, refund_requested


class DisputesAndRefunds(ModelComparison):
    @step(when=lambda self: self.books.orders, pick=PICK, whom=st.sampled_from(["all", "first", "last"]))
    def a_dispute_is_opened(self, pick: int, whom: str) -> None:
        order = self._order(pick)
        dispute_id = fresh("d")
        sellers = list(order.holds)
        named = {"all": sellers, "first": sellers[:1], "last": sellers[-1:]}[whom]
        extra = {} if whom == "all" else {"seller_ids": named}
        emitted = self._send(
            "send_buyer_requests", dispute_opened(self.shop, order.data, dispute_id=dispute_id, **extra)
        )
        frozen = self.books.freeze(order, named, dispute_id)
        assert types_of(emitted)["dispute.accepted"] == bool(frozen)
        assert types_of(emitted)["hold.frozen"] == len(frozen)

    @step(
        when=lambda self: self.books.disputes,
        pick=PICK,
        amounts=st.lists(st.none() | st.just(-1) | AMOUNTS, min_size=2, max_size=2),
    )
    def a_dispute_is_resolved(self, pick: int, amounts: list[int | None]) -> None:
        """None gives that seller's part to the seller, -1 to the buyer, a number divides it."""
        dispute_id = list(self.books.disputes)[pick % len(self.books.disputes)]
        order, sellers = self.books.disputes[dispute_id]
        refunds = _asked(order, sellers, amounts)
        emitted = self._send("send_buyer_requests", dispute_resolved(self.shop, dispute_id, refunds))
        fits = self.books.fits(order, refunds)
        assert types_of(emitted)["dispute.accepted"] == fits
        if fits:
            if refunds:
                self._give_back(order, refunds, dispute_id)
            self.books.unfreeze(dispute_id)

    @step(
        when=lambda self: self.books.orders,
        pick=PICK,
        amounts=st.lists(st.none() | st.just(-1) | AMOUNTS, min_size=2, max_size=2),
    )
    def a_refund_is_requested(self, pick: int, amounts: list[int | None]) -> None:
        order = self._order(pick)
        refund_id = fresh("r")
        refunds = _asked(order, list(order.holds), amounts)
        if not refunds:
            return
        event = refund_requested(self.shop, order.data, refunds, refund_id=refund_id)
        emitted = self._send("send_buyer_requests", event)
        refusal = self.books.refusal(order, refunds)
        assert types_of(emitted)["refund.accepted"] == (refusal is None)
        reasons = [event.data["reason"] for event in emitted if event.type == "refund.rejected"]
        assert reasons == ([refusal] if refusal else [])
        if refusal is None:
            self._give_back(order, refunds, refund_id)

    def _give_back(self, order: Order, refunds: dict[str, int], refund_id: str) -> None:
        end_to_end_id = self.harness.value(
            "SELECT end_to_end_id FROM refunds WHERE refund_id = :id AND state <> 'rejected'", id=refund_id
        )
        refund = self.books.give_back(order, refunds, end_to_end_id)
        if order.funded and not self.books.early_debits[order.data["bank_reference"]]:
            self._submitted(refund)


def _asked(order: Order, sellers: Sequence[str], amounts: list[int | None]) -> dict[str, int]:
    """`-1` requests the seller's whole remainder, or one unit too much if nothing is left."""
    return {
        seller: (order.holds[seller].unclaimed or 1) if amount == -1 else amount
        for seller, amount in zip(sellers, amounts, strict=False)
        if amount is not None
    }
