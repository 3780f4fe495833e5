"""
Proposals that an earlier release stored are still shown, approved and executed.

The files in `proposals_5acf2ec1/` were recorded by running that commit. `requests.json` has what its command
line stores for every command that it can submit; `database.json` has its rows with proposals pending, and
what its `proposal list --json` printed.
"""

import base64
import json
from pathlib import Path

import psycopg
import pytest
from psycopg import sql

from accounting.actions.fields import ValidationContext
from accounting.errors import BadUsage
from holdfast.approvals.catalogue import all_commands
from infra.postgres.migrate import migrate
from infra.postgres.roles import role_statements
from tests.integration.command_support.proven import Team, approvals, runner
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY

RECORDED = Path(__file__).with_name("proposals_5acf2ec1")
REQUESTS = json.loads((RECORDED / "requests.json").read_text())
FILES = {
    "secret": "whsec_" + base64.b64encode(bytes(range(32))).decode(),
    "account.json": json.dumps({"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Acme"}),
}
_INSERT = sql.SQL("""
    INSERT INTO {0} OVERRIDING SYSTEM VALUE SELECT * FROM jsonb_populate_recordset(NULL::{0}, %s)
""")


def decode(name, content, *, is_stored=True):
    return all_commands()[name].decode(content, why="ticket 1", source=ValidationContext(FILES, is_stored))


@pytest.mark.parametrize("stored", REQUESTS, ids=lambda stored: stored["command"])
def test_approval_request_stored_by_an_earlier_version_is_decoded_and_reencoded_alike(stored):
    command = decode(stored["command"], stored["content"])
    assert command.policy.is_queued
    written = json.loads(json.dumps(command.encode()))
    assert written.keys() == {name for name, value in stored["content"].items() if value != []}
    assert decode(stored["command"], written, is_stored=False) == command


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        ({"amount": 1050}, "value of amount is not"),
        ({"amount": True}, "value of amount is not"),
        ({"amount": "-5"}, "amount: an amount must be from 1"),
        ({"amount": ["5"]}, "amount: give minor units"),
        ({"amount": "5.00 USD"}, "must name one currency"),
        ({"shop": "acme\n"}, "shop: must be 1 to 64"),
        ({"seller": None}, "value of seller is not"),
        ({"second_operator": "ben"}, "has no second_operator"),
        ({"why": "other"}, "has no why"),
    ],
    ids=str,
)
def test_a_stored_request_is_validated_like_a_command_line(change, refusal):
    content = {"shop": "acme", "seller": "s-1", "amount": "1050", "currency": "EUR"}
    with pytest.raises(BadUsage, match=refusal):
        decode("claim add", content | change)


@pytest.fixture
def team(databases, monkeypatch, capsys):
    monkeypatch.setenv("HOLDFAST_BROKER_URL", "amqp://unused:unused@127.0.0.1:1/")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    name = databases.create()
    team = Team(databases.url(name), runner(monkeypatch, capsys))
    yield team
    team.dismiss()
    databases.drop(name)


def test_a_database_with_pending_proposals_upgrades_and_executes_them(team):
    owner = team.owner()
    text = (RECORDED / "database.json").read_text()
    migrate(owner.url, to=json.loads(text)["revision"])
    with psycopg.connect(owner.url) as connection:
        for statement in role_statements("public"):
            connection.execute(statement)
    ada = team.login("ada")
    ben = team.login("ben")
    recorded = json.loads(text.replace("ada_login", ada.login).replace("ben_login", ben.login))
    with psycopg.connect(owner.url) as connection:
        for table, rows in recorded["rows"].items():
            connection.execute(_INSERT.format(sql.Identifier(table)), [json.dumps(rows)])
        connection.execute("UPDATE proposals SET expires_at = now() + interval '1 hour'")
    assert owner("migrate", "--finalize").exit_code == 0

    listed = ben("proposal", "list", "--json").json
    assert [proposal | {"expires_at": 0} for proposal in listed] == [
        proposal | {"expires_at": 0} for proposal in recorded["listed"]
    ]
    pending = {proposal["command"]: str(proposal["proposal"]) for proposal in reversed(listed)}
    assert "amount=2000.00 EUR" in ben("proposal", "show", pending["claim add"]).out
    with approvals(owner.url):
        done = {name: ben("proposal", "approve", number, "--json") for name, number in pending.items()}
    assert [(name, ran.err) for name, ran in done.items() if ran.exit_code] == []
    assert (done["claim add"].json["amount"], done["claim add"].json["owed"]) == (200_000, 200_000)
    assert done["bound set"].json["amount"] == 900_000
    assert done["shop limits"].json["limits"] == {
        "EUR": {"per_withdrawal": None, "per_day": None, "per_hour": 5}
    }
    assert done["shop key add"].json["scheme"] == "v1"
    assert done["shop destination add"].json["account"].endswith("3000")
    assert done["shop close"].json["state"] == "closing"
    assert done["operator production"].json == {"production": False}
    actions = [action for action in ben("actions", "list", "--json").json if action["proposal_id"]]
    assert [
        (action["action"], action["database_login"], action["details"]["second_operator"])
        for action in actions
    ] == [(proposal["effect"][0]["action"], ada.login, "ben") for proposal in listed]
