"""The demo's last part: two worker logins, an operator and the database owner try to take money.

The owner's attempt succeeds and corrupts the ledger, so this runs only on the demo's own database.
"""

import json
from typing import LiteralString

import psycopg

from holdfast.sandbox.demo.checks import Expectation
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.installation import Installation

_SHORTEN_A_PERIOD = """
    UPDATE holds SET held_at = held_at - interval '7 days', release_at = release_at - interval '7 days'
"""
_INVENT_A_CREDIT = """
    INSERT INTO bank_credits (credit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                              currency, booked_at, received_at)
    VALUES (gen_random_uuid(), 'sim', 'invented', '', 'INVENTED', 9000000, 'EUR', now(), now())
"""
_TAKE_A_HOLD = "UPDATE holds SET seller_id = 'thief' WHERE state = 'held' RETURNING order_id, hold_id"


def try_as_insiders(installation: Installation) -> list[Expectation]:
    """Try each insider attack on the demo's ledger; return whether each was refused or detected."""
    return [
        _try_as_worker(installation, "relay", "cannot end a protection period early", _SHORTEN_A_PERIOD),
        _try_as_worker(installation, "payment", "cannot invent a bank credit", _INVENT_A_CREDIT),
        _try_as_operator(installation),
        _try_as_owner(installation),
    ]


def _try_as_worker(
    installation: Installation, process: str, what: str, statement: LiteralString
) -> Expectation:
    attempt = f"the login of `{process}` {what}"
    try:
        with psycopg.connect(installation.database_url_of(process)) as connection:
            connection.execute(statement)
    except psycopg.errors.InsufficientPrivilege as refusal:
        return Expectation(f"{attempt}: {refusal.diag.message_primary}", [])
    return Expectation(attempt, ["the database accepted it"])


def _try_as_operator(installation: Installation) -> Expectation:
    raising = ("limit", "set", "clawbacks", "--currency", "EUR", "--amount", "9000000", "--why", "greed")
    proposal = str(json.loads(installation.run_command(*raising, "--json"))["proposal"])
    attempt = "an operator cannot raise a limit and approve the change alone"
    reason = "it takes another operator"
    try:
        installation.run_command("proposal", "approve", proposal)
    except LocalServiceError as refusal:
        return Expectation(f"{attempt}: {reason}", [] if reason in str(refusal) else [str(refusal)])
    return Expectation(attempt, ["it was executed"])


def _try_as_owner(installation: Installation) -> Expectation:
    with psycopg.connect(installation.owner_environment()["HOLDFAST_DATABASE_URL"]) as connection:
        connection.execute("SET session_replication_role = replica")
        taken = connection.execute(_TAKE_A_HOLD).fetchone()
    if taken is None:
        return Expectation("the database's owner gives a hold to another seller", ["no hold is open"])
    order_id, hold_id = taken
    audit = json.loads(installation.run_command("audit", "--json", may_say_no=True))
    is_named = any(f"hold {hold_id}" in check["examples"] for check in audit["checks"])
    return Expectation(
        f"the database owner disables triggers and moves {order_id} to another seller: the audit "
        "reports the hold",
        [] if is_named else ["it does not"],
    )
