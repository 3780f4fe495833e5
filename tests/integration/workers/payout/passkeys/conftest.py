import pytest

from tests.integration.workers.payout.passkeys.guarded_seller import Shop


@pytest.fixture
def shop(make_harness):
    return Shop(make_harness)
