"""After `migrate`, every database identifies operators by login, and one operator moves no money alone."""

import pytest
from sqlalchemy import text

from infra.postgres.deployment import are_logins_enforced, is_production
from tests.integration.command_support.proven import ROLES, Team, approvals, claim, runner
from tests.workflow_support.harness import (
    DAY_SECONDS,
    ENCRYPTION_KEY,
    Harness,
    database_engine,
    ensure_deployment,
)


@pytest.fixture
def team(databases, migrated_template, monkeypatch, capsys):
    name = databases.create(template=migrated_template)
    monkeypatch.setenv("HOLDFAST_BROKER_URL", "amqp://unused@unused.invalid/")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    team = Team(databases.url(name), runner(monkeypatch, capsys))
    yield team
    team.dismiss()
    databases.drop(name)


@pytest.fixture
def engine(team):
    with database_engine(team.owner().url) as engine:
        yield engine


def test_new_trial_needs_a_second_login_to_resume_or_to_claw_back(team, engine):
    owner = team.owner()
    assert owner("migrate").err == ""
    ben = team.login("ben")
    assert owner("operator", "add", "ben", "--login", ben.login, *ROLES).exit_code == 0
    harness = Harness(engine)
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=500)
    harness.close()
    assert owner("payouts", "pause", "--why", "x").exit_code == 0
    assert owner("releases", "pause", "--why", "x").exit_code == 0
    resumes = [(subject, "resume", "--why", "x") for subject in ("payouts", "releases")]

    with approvals(owner.url):
        for command in (*resumes, claim(shop, seller, 1, "c-1")):
            assert owner(*command, "--second-operator", "ben").exit_code == 2
            assert owner(*command, "--operator", "ben").exit_code == 2
            proposal = owner(*command, "--json").json
            assert proposal["state"] == "proposed"
            assert ben("proposal", "approve", str(proposal["proposal"])).exit_code == 0


def test_migrate_enforces_logins_in_a_database_that_took_typed_names(team, engine):
    owner = team.owner()
    ensure_deployment(engine)

    assert "identified by their database logins from now on" in owner("migrate").err
    assert owner("migrate").err == ""

    with engine.connect() as connection:
        assert are_logins_enforced(connection)
        assert not is_production(connection)
        assert connection.scalar(text("SELECT count(*) FROM bounds")) == 0
    ada = team.login("ada")
    assert "holdfast operator add" in ada("payouts", "pause", "--why", "x").err
    assert owner("operator", "add", "ada", "--login", ada.login, *ROLES).exit_code == 0
    assert ada("payouts", "pause", "--why", "x").exit_code == 0
    assert owner("audit").exit_code == 0
