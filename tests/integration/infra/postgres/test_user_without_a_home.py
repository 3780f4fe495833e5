"""A process may run as a user without a home folder, as systemd's dynamic users are."""

from pathlib import Path

import pytest

from infra.postgres.poolers import shares_its_backend
from infra.postgres.probe import must_be_the_primary
from tests.workflow_support.harness import database_engine


def test_session_checks_work_without_a_home_directory(database_url, monkeypatch):
    with (
        database_engine(database_url) as engine,
        engine.connect() as connection,
        monkeypatch.context() as patch,
    ):
        patch.setattr(Path, "home", lambda: pytest.fail("there is no home folder"))
        must_be_the_primary(connection)
        driver = connection.connection.driver_connection
        assert driver._server_lives()
        assert not shares_its_backend(driver)
        driver.rollback()
