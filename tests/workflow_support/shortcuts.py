"""Set-up work that production does once per process, and a test run would repeat thousands of times."""

import base64
import functools
import hashlib
import hmac
import secrets
import sys
from pathlib import Path

import httpx._transports.default as transports
import psycopg
import typer.main
from alembic.script import ScriptDirectory
from psycopg import sql
from pydantic_settings import EnvSettingsSource

# Python's default is 700.
ALLOCATIONS_BETWEEN_COLLECTIONS = 20_000

_MIGRATIONS = Path(__file__).parents[2] / "infra/postgres/migrations"


def cache_setup_work() -> None:
    """Share TLS contexts, command parsers, migrations and the variables read for settings in this process."""
    # Each client would load the certificate authorities, even for plain HTTP to a local bank.
    transports.create_ssl_context = functools.cache(transports.create_ssl_context)
    # Each call of an app would inspect the signatures of all its commands.
    typer.main.get_command = functools.cache(typer.main.get_command)
    # psycopg would search the text of a long statement for placeholders at each execution.
    psycopg._queries.MAX_CACHED_STATEMENT_LENGTH = sys.maxsize
    # Each reading of the settings would inspect every field's type twice. They are still validated each time.
    read = EnvSettingsSource.__call__
    results = {}

    def read_once(source):
        prefix = source.env_prefix.lower()
        key = (
            source.settings_cls,
            frozenset(variable for variable in source.env_vars.items() if variable[0].startswith(prefix)),
        )
        if key not in results:
            results[key] = read(source)
        return dict(results[key])

    EnvSettingsSource.__call__ = read_once
    # Each `migrate` would import every migration again. Tests of other migrations have other folders.
    load = ScriptDirectory.from_config
    ours = []

    def load_once(config):
        if config.get_main_option("script_location") != str(_MIGRATIONS):
            return load(config)
        if not ours:
            ours.append(load(config))
        return ours[0]

    ScriptDirectory.from_config = load_once


def cheap_verifier(password: str) -> str:
    """Return a `PASSWORD` value with one SCRAM iteration; each connection would compute 4,096 (RFC 5803)."""
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    parts = (base64.b64encode(part).decode() for part in (salt, stored_key, server_key))
    return "SCRAM-SHA-256$1:{}${}:{}".format(*parts)


def make_login_cheap(url: str) -> None:
    """Store the URL's password as a `cheap_verifier`."""
    with psycopg.connect(url) as connection:
        verifier = cheap_verifier(connection.info.password)
        connection.execute(sql.SQL("ALTER ROLE CURRENT_USER PASSWORD {}").format(verifier))
