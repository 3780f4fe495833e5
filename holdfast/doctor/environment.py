"""Check that the environment variables form a valid configuration."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from holdfast.approvals.store import find_login
from holdfast.doctor.diagnosis import Diagnosis, engine_of, settings_of
from holdfast.environment import Environment, hint_at_local_settings, is_set
from infra.settings import SettingsError, variable_of

ASK_ADMINISTRATOR: Final = "an administrator checks it with set-up.env"
# The settings that an operator may lack, each with the check that needs it.
_OF_ADMINISTRATORS: Final = (
    (Resource.BROKER, "broker_url", "broker", "load operators.env, which `holdfast init` writes"),
    (Resource.VAULT, "encryption_key", "encryption", ASK_ADMINISTRATOR),
)


def check_settings() -> Iterator[Diagnosis]:
    resources = Resource.DATABASE | Resource.BROKER | Resource.VAULT
    skipped = []
    missing = [row for row in _OF_ADMINISTRATORS if not is_set(row[1])]
    if missing and is_operator():
        for resource, setting, name, remedy in missing:
            resources &= ~resource
            skipped.append(not_set(name, setting, remedy))
    try:
        settings = Environment(resources).settings
    except SettingsError as error:
        yield Diagnosis(
            "settings", False, str(error), f"set or correct these variables{hint_at_local_settings(error)}"
        )
    else:
        yield Diagnosis(
            "settings", True, f"{settings.environment}, a day of {settings.protection_day_seconds} seconds"
        )
    yield from skipped


def is_operator() -> bool:
    """Whether the database login is an operator's. Any other, such as a process's, needs all settings."""
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return False
    try:
        with engine_of(settings) as engine, engine.connect() as connection:
            login = find_login(connection)
    except SQLAlchemyError:
        # The database check reports this.
        return False
    return login is not None and login.name is not None


def not_set(name: str, setting: str, remedy: str) -> Diagnosis:
    """Warn that a check did not run, because an operator's shell lacks its setting."""
    return Diagnosis(name, True, f"not checked: {variable_of(setting)} is not set", remedy)
