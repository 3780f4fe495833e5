"""One marketplace on a whole installation."""

import pytest

from schemas.inbound import INBOUND
from tests.marketplace.coverage import EXCLUDED_EVENTS, FIXED_ORDERS, FIXED_SEED
from tests.marketplace.simulation import Options, describe_failures, simulate


# A broken promise is found by waiting for it in vain, once in the trading and once in the closing.
@pytest.mark.timeout(1200)
def test_a_rough_marketplace_keeps_all_five_promises():
    options = Options(FIXED_SEED, FIXED_ORDERS)
    world = simulate(options, print)
    if world.failures:
        pytest.fail("\n".join(describe_failures(world, options)), pytrace=False)
    assert world.sent == INBOUND.keys() - EXCLUDED_EVENTS.keys(), "send it in a story, or exclude it"
