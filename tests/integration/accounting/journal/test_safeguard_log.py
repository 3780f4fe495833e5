"""The safeguard log across an upgrade, next to older releases, and when a reported change is accepted."""

import pytest
from sqlalchemy import text

from accounting.audit.run import run_audit
from accounting.journal.chain import chain_records, chain_safeguards
from infra.postgres.migrate import migrate
from tests.integration.command_support.command_runs import a_public_key
from tests.integration.command_support.proven import ROLES, Team, approvals, runner
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, database_engine
from tests.workflow_support.races import wait_for_autovacuum

_A_SHOP = "INSERT INTO shops (shop_id, protection_days, funding, fee_bps) VALUES ('{}', 3, 'confirmed', 0)"
_TRIGGERS_OFF = "SET LOCAL session_replication_role = replica"


def execute(engine, *statements):
    with engine.begin() as connection:
        for statement in statements:
            connection.execute(text(statement))


def reported(engine):
    with engine.connect() as connection:
        return sorted(example for finding in run_audit(connection) for example in finding.examples)


@pytest.fixture
def old_database(databases):
    """Return the URL and an engine of a database of the release before the log."""
    name = databases.create()
    url = databases.url(name)
    migrate(url, to="0058")
    with database_engine(url) as engine:
        yield url, engine
    databases.drop(name)


def test_log_reports_no_false_changes_during_an_upgrade_but_detects_deletion(old_database):
    url, engine = old_database
    execute(
        engine,
        # The audit runs only where `oldest_code` is at least the previous release's.
        """INSERT INTO deployment (deployment_id, protection_day_seconds, proven_since, oldest_code)
           VALUES (1, 1, now(), '0166')""",
        *map(_A_SHOP.format, ("kept", "changed", "deleted")),
    )
    migrate(url)
    # As if the previous release suspended a shop between the trigger and the baseline of its table.
    execute(
        engine,
        "DELETE FROM safeguard_changes WHERE table_name = 'shops'",
        """INSERT INTO operators (name, person, login, roles, added_by)
           VALUES ('ada', 'ada', session_user, '{admin}', '')""",
        "SELECT suspend_shop('changed', '', '')",
    )
    for _ in range(2):
        execute(engine, "SELECT log_safeguard_baseline('shops', '{shop_id}', '{}')")
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        # All that a relay of the previous release chains.
        assert chain_records(connection) == 1
    assert reported(engine) == []
    with engine.begin() as connection:
        assert chain_safeguards(connection) == 6
    assert reported(engine) == []

    # During the next upgrade this release audits tables with columns that it does not know.
    execute(engine, "ALTER TABLE shops ADD COLUMN of_a_later_release integer NOT NULL DEFAULT 1")
    execute(engine, "SELECT suspend_shop('kept', '', '')")
    assert reported(engine) == []

    execute(engine, _TRIGGERS_OFF, "DELETE FROM shops WHERE shop_id = 'deleted'")
    assert reported(engine) == ["shops/deleted: deleted"]


def test_audit_reports_non_default_value_in_column_newer_than_log_entry(engine):
    with engine.connect() as connection:
        for statement in (
            _A_SHOP.format("old"),
            "UPDATE safeguard_changes SET after = after - '{state,closing_since}'::text[]",
        ):
            connection.execute(text(statement))
        assert all(finding.ok for finding in run_audit(connection))
        connection.execute(text(_TRIGGERS_OFF))
        connection.execute(text("UPDATE shops SET state = 'suspended', closing_since = now()"))
        [found] = [finding.examples for finding in run_audit(connection) if not finding.ok]
    assert found == ("shops/old: closing_since, state changed",)


@pytest.fixture
def team(database_url, monkeypatch, capsys):
    monkeypatch.setenv("HOLDFAST_BROKER_URL", "amqp://unused.invalid/")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    team = Team(database_url, runner(monkeypatch, capsys))
    yield team
    team.dismiss()


def test_audit_reports_a_database_owners_change_until_two_operators_accept_it(database_url, engine, team):
    owner = team.owner()
    assert owner("migrate").exit_code == 0
    ada, ben, eve = map(team.login, ("ada", "ben", "eve"))
    assert owner("operator", "remove", owner.login).exit_code == 0
    for person in (ada, ben):
        added = owner("operator", "add", person.name, "--login", person.login, *ROLES)
        assert added.exit_code == 0
    with approvals(database_url):
        adding = ada("operator", "add", "eve", "--login", eve.login, "--role", "admin", "--json")
        assert ben("proposal", "approve", str(adding.json["proposal"])).exit_code == 0
    assert owner("migrate", "--finalize").exit_code == 0
    # Neither is done by a login that is an operator's at the time of its action.
    assert eve("operator", "remove", "eve").exit_code == 0
    assert owner("audit").exit_code == 0
    assert reported(engine) == []

    with approvals(database_url):
        key = ada("bank", "key", "add", "sim", "--ed25519", a_public_key(), "--json").json["key_id"]
        assert ada("bank", "key", "revoke", "sim", key).exit_code == 0
        execute(engine, _TRIGGERS_OFF, "UPDATE sender_keys SET revoked_at = NULL")
        row = f"sender_keys/{key}"
        assert reported(engine) == [f"{row}: revoked_at changed"]
        # The next command on that row must not hide it.
        execute(engine, f"SET LOCAL SESSION AUTHORIZATION {ada.login}", _revoke(key))
        [found] = reported(engine)
        assert found.startswith(f"{row}: revoked_at changed before change ")

        assert "reports nothing" in ada("actions", "accept", "banks/sim", "--why", "looked").err
        proposal = ada("actions", "accept", row, "--why", "revoked again", "--json").json["proposal"]
        assert reported(engine) == [found]
        assert ben("proposal", "approve", str(proposal)).out == f"{row} is accepted as it is now\n"
        assert reported(engine) == []

        limit = ("limit", "set", "clawbacks", "--amount", "1.00 EUR", "--per-day", "5.00 EUR", "--json")
        assert ben("proposal", "approve", str(ada(*limit).json["proposal"])).exit_code == 0
        execute(engine, "DELETE FROM bounds WHERE kind = 'claims'")
        [found] = reported(engine)
        assert found.startswith(f"bounds/claims/EUR: deleted by {owner.login} in change ")
        accept = ("actions", "accept", "bounds/claims/EUR", "--why", "intended", "--json")
        assert ben("proposal", "reject", str(ada(*accept).json["proposal"]), "--why", "no").exit_code == 0
        assert reported(engine) == [found]
        proposal = ada(*accept).json["proposal"]
        assert ben("proposal", "approve", str(proposal)).exit_code == 0
        assert reported(engine) == []

    # An action that needs no operator explains no change, and clearing `proven_since` disables no check.
    execute(engine, "UPDATE deployment SET proven_since = NULL", "SELECT note_full_audit(0, true)")
    execute(engine, _A_SHOP.format("mine"))
    assert [example.partition(" by ")[0] for example in reported(engine)] == [
        "deployment/1: proven_since changed",
        "shops/mine: inserted",
    ]


def _revoke(key):
    return f"SELECT end_sender_key('bank', 'sim', '{key}', NULL, '', '')"
