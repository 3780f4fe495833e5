"""`migrate --one-operator` takes effect or is refused, and never switches dual control off."""

import pytest
from sqlalchemy import text

from accounting.errors import CommandFailed
from accounting.operators.store import insert_operator
from holdfast.schema import upgrade_database
from infra.postgres.deployment import is_single_operator_mode
from infra.settings import Environment, load_settings
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine


@pytest.fixture
def url(databases, migrated_template):
    name = databases.create(template=migrated_template)
    yield databases.url(name)
    databases.drop(name)


def settings_of(url, environment):
    settings = load_settings(
        broker_url="amqp://unused@unused.invalid/", database_url=url, encryption_key=ENCRYPTION_KEY
    )
    return settings.model_copy(update={"environment": environment})


def test_production_database_always_refuses_one_operator_mode(url):
    settings = settings_of(url, Environment.PRODUCTION)
    with pytest.raises(CommandFailed, match="--one-operator cannot switch dual control off"):
        upgrade_database(settings, one_operator=True)
    upgrade_database(settings)
    with pytest.raises(CommandFailed, match="register two operators"):
        upgrade_database(settings, finalize=True, one_operator=True)
    with database_engine(url) as engine, engine.connect() as connection:
        assert connection.execute(text("SELECT production, one_operator FROM deployment")).one() == (
            True,
            False,
        )


def test_trial_refuses_one_operator_mode_once_a_proposal_was_approved(url):
    settings = settings_of(url, Environment.DEVELOPMENT)
    upgrade_database(settings)
    with database_engine(url) as engine, engine.begin() as connection:
        connection.exec_driver_sql("""
            INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                   expires_at, takes_role, decided_by, decided_login, decided_at)
            VALUES ('shop close', '{}', '', false, 'done', 'ada', 'ada', now(), '{admin}',
                    'ben', 'ben', now())
        """)
    with pytest.raises(CommandFailed, match="once a proposal has been approved"):
        upgrade_database(settings, one_operator=True)


def test_one_operator_flag_is_idempotent_and_ignored_once_a_second_operator_exists(url):
    settings = settings_of(url, Environment.DEVELOPMENT)
    with database_engine(url) as engine:

        def is_alone_after_finalizing():
            upgrade_database(settings, finalize=True, one_operator=True)
            with engine.connect() as connection:
                return is_single_operator_mode(connection)

        upgrade_database(settings)
        assert is_alone_after_finalizing()
        assert is_alone_after_finalizing()
        with engine.begin() as connection:
            insert_operator(connection, "ben", "ben", ["admin"], by="test")
        assert not is_alone_after_finalizing()
