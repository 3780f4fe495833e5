"""Enable pytest's assertion rewriting in the crash tests' support modules."""

import pytest

pytest.register_assert_rewrite(
    "tests.crash.bank_at_edge",
    "tests.crash.crash_places",
    "tests.crash.crash_scenarios",
    "tests.crash.crash_sites",
    "tests.crash.message_scenarios",
    "tests.crash.order_scenarios",
    "tests.crash.outcomes",
    "tests.crash.webhook_scenarios",
    "tests.crash.withdrawal_scenarios",
)
