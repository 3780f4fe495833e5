"""Once migrations are finalized, operators are identified by login and dual control is enforced."""

import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest
from psycopg import errors

from infra.failpoints import CRASH_EXIT_CODE
from tests.integration.command_support.command_runs import a_public_key
from tests.integration.command_support.proven import (
    ROLES,
    Person,
    Staff,
    approvals,
    claim,
    wait_for_proposal_state,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.plain_shops import PLAIN


def waiting(person: Person, command: str) -> list[dict[str, Any]]:
    return [
        proposal for proposal in person("proposal", "list", "--json").json if proposal["command"] == command
    ]


def test_dual_control_action_needs_a_proposer_and_a_different_approver(
    back_office: Staff, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Requests and approvals notify the process, so nothing here waits for a poll.
    monkeypatch.setattr("holdfast.approvals.worker._POLL_SECONDS", 3_600)
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=500_000)
    small = back_office.ada(*claim(shop, seller, 1_000, "c-1"), "--json")
    assert (small.exit_code, small.err) == (0, "")
    assert small.json["taken"] == 1_000

    proposed = back_office.ada(*claim(shop, seller, 200_000, "c-2"))
    assert (proposed.exit_code, proposed.err) == (0, "")
    proposal = back_office.ada(*claim(shop, seller, 200_000, "c-2"), "--json").json
    assert "amount=2000.00 CNY" in proposed.out
    assert proposed.json["message"].endswith(
        f"finance runs: holdfast proposal approve {proposal['proposal']}"
    )
    assert proposal.keys() == {"proposal", "state", "expires_at"}
    assert back_office.ada(*claim(shop, seller, 200_000, "c-2")).out == proposed.out, (
        "a repeat prints the same"
    )
    number = str(proposal["proposal"])
    [shown] = waiting(back_office.ben, "claim add")
    assert shown["effect"][0]["details"]["amount"] == 200_000

    alone = back_office.ada("proposal", "approve", number)
    assert alone.exit_code == 1
    assert "your own" in alone.err
    approved = back_office.ben("proposal", "approve", number)
    assert (approved.exit_code, approved.err) == (0, "")
    assert approved.out.startswith("clawed back 2000.00 CNY from seller")
    assert back_office.ben("proposal", "approve", number).out == approved.out, "it is executed once"
    [_, done] = back_office.ada("actions", "list", "--action", "claim_added", "--json").json[::-1]
    assert (done["operator"], done["database_login"], done["proposal_id"]) == (
        "ada",
        back_office.ada.login,
        int(number),
    )
    assert done["details"]["second_operator"] == "ben"
    assert (
        back_office.ada("balances", "--shop", shop, "--seller", seller, "--json").json["balances"]["CNY"][
            "available"
        ]
        == 299_000
    )


def test_one_operator_is_enough_up_to_a_daily_limit_per_seller(back_office: Staff, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=500_000)
    bound = ("limit", "set", "claims", "--currency", "CNY")
    lowered = back_office.ada(*bound, "--amount", "1000", "--per-day", "1500", "--why", "x", "--json")
    assert (lowered.exit_code, lowered.err) == (0, "")
    assert back_office.ada(*bound, "--amount", "2000", "--why", "x", "--json").json["state"] == "proposed"
    assert "taken" in back_office.ada(*claim(shop, seller, 1_000, "c-1"), "--json").json
    assert back_office.ada(*claim(shop, seller, 1_001, "c-2"), "--json").json["state"] == "proposed", (
        "above it"
    )
    assert back_office.ada(*claim(shop, seller, 501, "c-3"), "--json").json["state"] == "proposed", (
        "above it today"
    )
    assert "taken" in back_office.ben(*claim(shop, seller, 500, "c-4"), "--json").json
    assert back_office.ben(*claim(shop, seller, 1, "c-5"), "--json").json["state"] == "proposed", (
        "whoever it is"
    )


def test_concurrent_or_stale_lowering_of_an_approval_limit_cannot_raise_it(staff: Staff) -> None:
    lower = "SELECT lower_bound('claims', %s, %s, %s, '')"

    def bound(currency: str) -> int:
        with psycopg.connect(staff.owner.url) as connection:
            found = connection.execute(
                "SELECT amount_minor FROM bounds WHERE kind = 'claims' AND currency = %s", [currency]
            ).fetchone()
        return found[0] if found else 0

    with psycopg.connect(staff.ada.url) as ada, psycopg.connect(staff.ben.url) as ben:
        ada.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        ada.execute("SELECT 1 FROM bounds")
        ben.execute(lower, ["EUR", 100, 100])
        ben.execute(lower, ["*", 0, 0])
        ben.commit()
        with pytest.raises(psycopg.Error, match="lowered it at this moment"):
            ada.execute(lower, ["USD", 90, 90])
        ada.rollback()
        ada.isolation_level = None
        ben.execute(lower, ["EUR", 10, 10])
        with ThreadPoolExecutor(1) as beside:
            second = beside.submit(ada.execute, lower, ["EUR", 90, 90])
            wait_until_blocked(staff.owner.url, staff.ada.login)
            ben.commit()
            with pytest.raises(psycopg.Error, match="lowered it at this moment"):
                second.result(30)
    assert bound("EUR") == 10
    assert bound("*") == 0
    assert bound("USD") == 0


def test_request_with_unusual_value_types_does_not_bypass_dual_control(back_office: Staff) -> None:
    """An operator's login can submit a request directly, without the command line's validation."""
    assert back_office.ada("operator", "production", "on", "--why", "x").exit_code == 0
    give = "SELECT give_instruction(%s, %s, NULL, 'x', false)"
    for command, content in (
        ("operator production", {"state": ["off"]}),
        ("keys rotate", {"overlap_hours": 0}),
        ("keys rotate", {"overlap_hours": "00"}),
    ):
        with psycopg.connect(back_office.ada.url) as connection:
            row = connection.execute(give, [command, json.dumps(content)]).fetchone()
        assert row is not None
        assert wait_for_proposal_state(back_office.ada.url, row[0]) in {"refused", "proposed"}, content
    with psycopg.connect(back_office.owner.url) as connection:
        assert connection.execute("SELECT production FROM deployment").fetchone() == (True,)


def test_in_production_only_raising_a_limit_needs_an_approver(back_office: Staff, harness: Harness) -> None:
    shop = harness.a_shop()
    limit = ("shop", "limits", shop, "--currency", "CNY", "--why", "x")
    assert back_office.ada("operator", "production", "on", "--why", "x").exit_code == 0
    lowered = back_office.ada(*limit, "--per-day", "1000", "--json")
    assert (lowered.exit_code, lowered.err) == (0, "")
    assert lowered.json["limits"]["CNY"]["per_day"] == 1000
    raised = back_office.ada(*limit, "--per-day", "1001", "--json")
    assert raised.json["state"] == "proposed"
    assert back_office.ada(*limit, "--clear", "--json").json["state"] == "proposed"
    ghost = ("shop", "create", *PLAIN, "ghost", "--funding", "announced", "--reference-prefix", "GHOST")
    assert back_office.ada(*ghost, "--json").json["state"] == "proposed"
    shown = back_office.ben("proposal", "approve", str(raised.json["proposal"]), "--json")
    assert shown.json["limits"]["CNY"]["per_day"] == 1001
    off = back_office.ada("operator", "production", "off", "--why", "x", "--json")
    assert off.json["state"] == "proposed"
    assert back_office.ben("proposal", "approve", str(off.json["proposal"])).exit_code == 0


def test_separate_commands_by_two_operators_also_form_a_proposal(
    back_office: Staff, harness: Harness
) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(platform := harness.platform(shop), available=10_000)
    back_office.ada("shop", "limits", shop, "--currency", "CNY", "--per-withdrawal", "100", "--why", "x")
    harness.seller_withdraws(platform.withdraws(seller, 5_000, withdrawal_id="w-1"))
    harness.seller_withdraws(platform.withdraws(seller, 1_000, withdrawal_id="w-2"))
    first_approval = back_office.ada("withdrawal", "approve", shop, "w-1", "--why", "x")
    assert "it needs a second operator" in first_approval.out
    assert "has already decided" in back_office.ada("withdrawal", "approve", shop, "w-1", "--why", "x").out
    [proposal] = waiting(back_office.ben, "withdrawal approve")
    approved = back_office.ben("proposal", "approve", str(proposal["proposal"]), "--why", "x")
    assert approved.exit_code == 0, approved
    assert "it goes to the bank" in approved.out, approved
    back_office.ada("withdrawal", "reject", shop, "w-2", "--why", "x")
    assert "available again" in back_office.ben("withdrawal", "reject", shop, "w-2", "--why", "x").out
    assert waiting(back_office.ben, "withdrawal reject") == []


@pytest.mark.parametrize("by_proposal", [False, True])
def test_withdrawal_rejection_with_amount_only_needs_both_operators_to_choose_that_option(
    back_office, harness, by_proposal
):
    shop = harness.a_shop()
    seller = harness.a_seller(platform := harness.platform(shop), available=10_000)
    back_office.ada("shop", "limits", shop, "--currency", "CNY", "--per-withdrawal", "100", "--why", "x")
    harness.seller_withdraws(platform.withdraws(seller, 5_000, withdrawal_id="w-1"))
    reject = ("withdrawal", "reject", shop, "w-1", "--why", "x")
    back_office.ada(*reject)
    assert "it needs a second operator" in back_office.ben(*reject, "--amount-only").out
    [proposal] = waiting(back_office.ada, "withdrawal reject")
    approve = ("proposal", "approve", str(proposal["proposal"]), "--why", "x")
    assert "available again" in back_office.ada(*(approve if by_proposal else (*reject, "--amount-only"))).out
    assert harness.seller_withdraws(platform.withdraws(seller, 100))[0].type == "withdrawal.accepted"


def test_two_support_operators_cannot_approve_moving_money(back_office: Staff, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(platform := harness.platform(shop), available=10_000)
    back_office.ada("shop", "limits", shop, "--currency", "CNY", "--per-withdrawal", "100", "--why", "x")
    harness.seller_withdraws(platform.withdraws(seller, 5_000, withdrawal_id="w-1"))
    approve = ("withdrawal", "approve", shop, "w-1", "--why", "x")
    sue = back_office.team.login("sue")
    tom = back_office.team.login("tom")
    for operator in (sue, tom):
        hired = back_office.ada(
            "operator", "add", operator.name, "--login", operator.login, "--role", "support", "--json"
        ).json
        assert back_office.ben("proposal", "approve", str(hired["proposal"])).exit_code == 0
    assert "it needs a second operator" in sue(*approve).out
    refused = tom(*approve)
    assert refused.exit_code == 1, refused
    assert "needs the role finance" in refused.err, refused
    assert harness.value("SELECT state FROM withdrawals WHERE seller_id = :s", s=seller) == "pending"
    assert "it goes to the bank" in back_office.ada(*approve).out


def test_operator_name_must_match_the_database_login(back_office: Staff) -> None:
    add = ("shop", "create", *PLAIN, "acme", "--reference-prefix", "ACME", "--period-starts", "payment")
    assert back_office.ada(*add, "--operator", "ben").exit_code == 2
    added = back_office.ada(*add, "--operator", "ADA")
    assert (added.exit_code, added.err) == (0, "")
    key = ("shop", "key", "add", "acme", "--scope", "orders", "--scope", "sellers", "--ed25519", "-")
    assert back_office.ada(*key, "--json", stdin=a_public_key()).json["scopes"] == ["orders", "sellers"]
    stranger = back_office.team.login("eve")
    for refused in (
        stranger("shop", "resume", "acme", "--why", "x"),
        stranger("payouts", "pause", "--why", "x"),
    ):
        assert refused.exit_code == 1
        assert stranger.login in refused.err


def test_payouts_can_be_paused_without_the_approvals_process(back_office: Staff) -> None:
    paused = back_office.ada("payouts", "pause", "--why", "x")
    assert (paused.exit_code, paused.err) == (0, "")
    assert json.loads(back_office.ada("payouts", "status", "--json").out)[0]["paused_by"] == "ada"
    resume = back_office.ada("payouts", "resume", "--why", "x", "--json").json
    assert back_office.ben("proposal", "approve", str(resume["proposal"])).exit_code == 0


def test_operator_login_cannot_write_any_table_directly(back_office: Staff) -> None:
    with psycopg.connect(back_office.ada.url) as connection:
        writable = connection.execute("""
            SELECT relname FROM pg_class
            WHERE relnamespace = to_regnamespace(current_schema()) AND relkind IN ('r', 'v', 'S')
              AND (has_table_privilege(oid, 'INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER')
                   OR has_any_column_privilege(oid, 'INSERT, UPDATE'))
        """).fetchall()
        assert writable == []
        with pytest.raises(errors.InsufficientPrivilege):
            connection.execute("SELECT record_stop('ben', 'claim_added', 'x', 'y', '{}')")


def test_approval_is_refused_after_a_concurrent_approval_expiry_or_operator_removal(
    back_office: Staff, harness: Harness
) -> None:
    """The approval waits for the competing transaction to commit, and then sees its result."""
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=900_000)
    eve = back_office.team.login("eve")
    more = back_office.ada("operator", "add", "eve", "--login", eve.login, *ROLES, "--json").json
    assert back_office.ben("proposal", "approve", str(more["proposal"])).exit_code == 0
    ids = [
        back_office.ada(*claim(shop, seller, 200_000, f"r-{n}"), "--json").json["proposal"] for n in range(3)
    ]
    approve = "SELECT approve_proposal(%s, '', false)"
    for number, first, refusal in (
        (ids[0], approve, "is approved|is done"),
        (ids[1], "UPDATE proposals SET expires_at = clock_timestamp() WHERE proposal_id = %s", "has expired"),
        (ids[2], "UPDATE operators SET removed_at = now() WHERE name = 'eve' AND %s > 0", "no operator"),
    ):
        opener = back_office.ben if first == approve else back_office.owner
        with psycopg.connect(opener.url) as blocker, psycopg.connect(eve.url) as other:
            blocker.execute(first.encode(), [number])
            with ThreadPoolExecutor(1) as beside:
                second = beside.submit(other.execute, approve, [number])
                wait_until_blocked(back_office.owner.url, eve.login)
                blocker.commit()
                with pytest.raises(psycopg.Error, match=refusal):
                    second.result(30)
    assert back_office.ben("proposal", "approve", str(ids[0])).exit_code == 0
    left = back_office.ada("balances", "--shop", shop, "--seller", seller, "--json").json["balances"]["CNY"]
    assert left["available"] == 700_000, "one of three"


def wait_until_blocked(url: str, login: str) -> None:
    with psycopg.connect(url, autocommit=True) as connection:
        for _ in range(3_000):
            waits = connection.execute(
                "SELECT count(*) FROM pg_stat_activity WHERE usename = %s AND wait_event_type = 'Lock'",
                [login],
            ).fetchone()
            if waits and waits[0]:
                return
            time.sleep(0.01)
    raise AssertionError("it does not wait")


def test_crash_during_execution_commits_all_or_nothing(
    staff: Staff, harness: Harness, database_url: str
) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=10_000)
    with psycopg.connect(staff.ada.url) as connection:
        content = {"shop": shop, "seller": seller, "amount": "1000", "currency": "CNY", "id": "c-1"}
        content["name"] = content.pop("id")
        connection.execute(
            "SELECT give_instruction('claim add', %s, NULL, 'fraud', false)", [json.dumps(content)]
        )
    environment = {**os.environ, "HOLDFAST_DATABASE_URL": database_url}
    for place in ("claim add: before commit", "claim add: committed"):
        died = subprocess.run(
            [sys.executable, "-m", "holdfast.approvals.worker"],
            env=environment | {"HOLDFAST_CRASH_AT": place},
            check=False,
            timeout=120,
        )
        assert died.returncode == CRASH_EXIT_CODE
        assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == 0
    with approvals(database_url):
        for _ in range(3_000):
            if harness.value("SELECT count(*) FROM proposals WHERE state = 'given'") == 0:
                break
            time.sleep(0.01)
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == 1
    assert (
        harness.value("SELECT state || exit_code FROM proposals ORDER BY proposal_id DESC LIMIT 1") == "done0"
    )
