"""An installation's environment variables, and which processes may receive them."""

from collections.abc import Mapping

from holdfast.sandbox.process_states import ACCOUNTS_PROCESS, BANK_PROCESS, CONSOLE_PROCESS

BROKER_VARIABLE = "HOLDFAST_BROKER_URL"
MANAGEMENT_VARIABLE = "HOLDFAST_BROKER_MANAGEMENT_URL"
DATABASE_VARIABLE = "HOLDFAST_DATABASE_URL"
# The second operator's login, for approvals.
SECOND_VARIABLE = "HOLDFAST_SECOND_DATABASE_URL"
BANK_VARIABLE = "HOLDFAST_BANK_URL"
ENCRYPTION_KEY_VARIABLE = "HOLDFAST_ENCRYPTION_KEY"
CONSOLE_PORT_VARIABLE = "HOLDFAST_CONSOLE_PORT"
API_PORT_VARIABLE = "HOLDFAST_API_PORT"
PEPPERS_VARIABLE = "HOLDFAST_PASSWORD_PEPPERS"
# Read by the example clients, which are no part of Holdfast.
SHOPS_VARIABLE = "SHOP_BROKER_URL"
SHOPS_API_VARIABLE = "SHOP_API_URL"
# Needed only by the simulated bank.
JOURNAL_VARIABLE = "SIMULATED_BANK_JOURNAL"
BANK_KEY_VARIABLE = "SIMULATED_BANK_KEY_FILE"
# Which bank runs, `iso20022` for the connector to real banks, and the connector's profile.
CONNECTOR_VARIABLE = "HOLDFAST_BANK"
BANK_PROFILE_VARIABLE = "HOLDFAST_BANK_PROFILE"
# Secret variables, and the processes that may receive each.
CONFINED: Mapping[str, frozenset[str]] = {
    BROKER_VARIABLE: frozenset(),
    DATABASE_VARIABLE: frozenset(),
    SECOND_VARIABLE: frozenset(),
    MANAGEMENT_VARIABLE: frozenset({CONSOLE_PROCESS}),
    SHOPS_VARIABLE: frozenset(),
    SHOPS_API_VARIABLE: frozenset(),
    PEPPERS_VARIABLE: frozenset({"payout"}),
    BANK_VARIABLE: frozenset({"payout", "approvals", BANK_PROCESS}),
    JOURNAL_VARIABLE: frozenset({BANK_PROCESS}),
    BANK_KEY_VARIABLE: frozenset({BANK_PROCESS}),
    BANK_PROFILE_VARIABLE: frozenset({BANK_PROCESS, ACCOUNTS_PROCESS}),
}
DAY_VARIABLE = "HOLDFAST_PROTECTION_DAY_SECONDS"
