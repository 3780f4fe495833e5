"""Buyers open their page, which must agree with the API."""

from collections import defaultdict
from contextlib import suppress

import httpx

from tests.marketplace.promises import Promise, require
from tests.workflow_support.buyer_page import PROBLEM_URL, Part, find_disagreements


class BuyerPages:
    """Compares a page after each event that puts its order into a state that no other order has had."""

    def __init__(self, world):
        self._world = world
        self._event_types = defaultdict(set)
        self._states = set()
        self.stages = set()
        """The stages of the pages that were compared."""

    def notice(self, order, event):
        types = self._event_types[order]
        types.add(event.type)
        state = (order.is_card, frozenset(types), event.type)
        if self._world.is_trading and "order.held" in types and state not in self._states:
            self._states.add(state)
            self._world.play(order, self._compare(order, state))

    async def _compare(self, order, state):
        [link] = await order.shop.http.read_pages("buyer-link", order_id=order.id, problem_url=PROBLEM_URL)
        before = await _read_order(order)
        response = None
        with suppress(httpx.TransportError):
            response = await self._world.http.get(link["url"])
        is_unavailable = response is None or response.status_code in {429, 503}
        if is_unavailable or await _read_order(order) != before:
            # Left to the next order that gets there.
            self._states.remove(state)
            return
        require(response.is_success, Promise.BUYER, f"the buyer's page answers {response.status_code}")
        page = Part.of(response)
        self.stages.add(page.stage)
        disagreements = find_disagreements(page, before)
        message = f"the buyer's page, at `{page.stage}`, differs in {disagreements} from {before}"
        require(not disagreements, Promise.ACCOUNTANT, message)


async def _read_order(order):
    [answer] = await order.shop.http.read_pages("order", order_id=order.id)
    of_the_request = {"request_id", "event_id", "as_of", "position"}
    return {name: value for name, value in answer["data"].items() if name not in of_the_request}
