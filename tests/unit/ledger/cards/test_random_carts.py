"""No seller bears another's loss, at any point of a random history, and the shop's answer ends each wait."""

import random

import pytest

from tests.unit.ledger.cards.cart import Cart
from tests.workflow_support.cart_histories import SPLITS, Declaration, History, Notice


def apply(cart, fact):
    if isinstance(fact, Declaration):
        declare = cart.resolve_complaint if fact.is_resolution else cart.request_refund
        declare(**{fact.seller: fact.amount})
    elif isinstance(fact, Notice):
        shares = {fact.seller: fact.amount} if fact.is_named else {}
        cart.notify(fact.case_id, fact.state, fact.amount, **shares)
    else:
        cart.book(fact.kind, fact.amount)


def answer(cart, history):
    """Send each notice again with its seller and its final amount. Assign what has no notice."""
    for notice in history.notices:
        cart.name(notice.case_id, **{notice.seller: notice.amount - notice.returned})
    if cart.undivided():
        assert not history.is_fully_reported, history
        keeps = cart.sellers_keep()
        cart.assign("rest", **{seller: keeps[seller] - history.left_in_the_end[seller] for seller in SPLITS})


@pytest.mark.parametrize("count", [1_000, pytest.param(20_000, marks=pytest.mark.release)])
def test_each_seller_bears_only_their_own_losses(count):
    waits = 0
    for seed in range(count):
        history = History(random.Random(seed))  # noqa: S311
        cart = Cart(paid=history.captured, splits=SPLITS)
        for fact in history.first_facts:
            apply(cart, fact)
        for fact in history.facts:
            apply(cart, fact)
            keeps = cart.sellers_keep()
            assert all(keeps[seller] >= history.least_left[seller] for seller in SPLITS), (seed, history)
            assert cart.shop_bears() == 0, (seed, history)
        if cart.undivided():
            waits += 1
            answer(cart, history)
        assert cart.undivided() == 0, (seed, history)
        assert cart.sellers_keep() == history.left_in_the_end, (seed, history)
        assert cart.reserved() == 0, (seed, history)
    assert count / 4 < waits < count * 3 / 4
