import pytest

from tests.integration.workers.payout.identity.passkeys.guarded_seller import Shop


@pytest.fixture
def shop(make_harness):
    return Shop(make_harness)
