"""Schema names, and the role names, lock numbers and SQL that are derived from them."""

import re
from pathlib import Path

import pytest

from holdfast.deploy.secret_plan import login_name
from holdfast.launcher.catalogue import PROCESSES
from infra.postgres.advisory_locks import AdvisoryLock
from infra.postgres.namespace import lock_number, translate
from infra.postgres.roles import GRANTS, role_name
from infra.settings import SettingsError, read_schema


@pytest.mark.parametrize(
    "name",
    ["North", "1st", "a-b", 'a"b', "a,b", "é", "a\n", "a" * 31, "pg", "pg_x", "connector", "a_connector"],
)
def test_invalid_schema_name_is_refused(name):
    with pytest.raises(SettingsError, match="HOLDFAST_DATABASE_SCHEMA: "):
        read_schema({"HOLDFAST_DATABASE_SCHEMA": name})


def test_longest_schema_name_keeps_role_and_login_names_within_63_characters():
    schema = read_schema({"HOLDFAST_DATABASE_SCHEMA": "a" * 30})
    names = [role_name(process, schema) for process in GRANTS]
    names += [login_name("holdfast", schema, process) for process in PROCESSES.values()]
    assert max(map(len, names)) <= 63


def test_lock_numbers_are_stable_and_differ_by_schema():
    """Database functions and processes of the previous version take advisory locks by these numbers."""
    assert max(AdvisoryLock) < 2**33
    assert lock_number(AdvisoryLock.MIGRATION, "public") == 7_203_111_407
    assert lock_number(AdvisoryLock.MIGRATION, "north") == 715_203_381_581_758_959


def test_translation_replaces_only_schema_names_in_sql():
    assert (
        translate("SELECT public_key FROM public.shops JOIN connector.lines", "north")
        == 'SELECT public_key FROM "north".shops JOIN "north_connector".lines'
    )
    untouched = (
        "SELECT has_function_privilege('public', 1), k.public, republic.x -- For the connector. Always."
    )
    assert translate(untouched, "north") == untouched


def test_every_advisory_lock_is_scoped_to_its_installation():
    checkout = Path(__file__).parents[4]
    shared = [
        path
        for package in ("accounting", "banks", "holdfast", "infra", "workers")
        for path in (checkout / package).rglob("*.py")
        if "migrations" not in path.parts
        and re.search(r"AdvisoryLock\.[A-Z]", re.sub(r"lock_key\([^)]*\)", "", path.read_text()))
    ]
    assert shared == []
