"""
The PostgreSQL of `make quick`, which stays running between runs and keeps its migrated templates.

Each test process has its own server, because some tests wait for all of a server's open transactions.
`make clean` stops them.
"""

import fcntl
import hashlib
import os
from contextlib import contextmanager

import psycopg
from psycopg import sql

from holdfast.sandbox.services import services_in, start_services
from infra.postgres.revisions import MIGRATIONS
from tests.workflow_support import schemas, shortcuts
from tests.workflow_support.memory_folders import link_into_memory

_TEMPLATE = "holdfast_template_"


def is_wanted():
    return os.environ.get("HOLDFAST_TEST_KEEP_POSTGRES") == "1"


@contextmanager
def running(local):
    """Start this process's server unless it runs, and yield its URL. Other runs wait for this one."""
    folder = local / "quick" / f"run-{os.environ.get('PYTEST_XDIST_WORKER', 'gw0')}"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (folder.parent / f"{folder.name.removeprefix('run-')}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        link_into_memory(folder)
        services = services_in(folder.resolve(), broker=False)
        services.postgres.settings["max_wal_size"] = "256MB"
        start_services(services)
        url = services.postgres.url("postgres")
        shortcuts.make_login_cheap(url)
        _drop_leftovers(services.postgres)
        yield url


def template(databases, schema):
    """Return the name of a database that is migrated in this schema; create it at the first call."""
    name = f"{_current_prefix()}{hashlib.sha256(schema.encode()).hexdigest()[:8]}"
    with psycopg.connect(databases.server_url, autocommit=True) as connection:
        if connection.execute("SELECT FROM pg_database WHERE datname = %s", [name]).fetchone() is None:
            # Named only when complete, so that an interrupted migration is not reused.
            new = databases.create()
            schemas.migrate_and_grant(databases.url(new), schema)
            rename = sql.SQL("ALTER DATABASE {} RENAME TO {}")
            connection.execute(rename.format(sql.Identifier(new), sql.Identifier(name)))
    return name


def _current_prefix():
    """The start of template names, which changes with the migrations and the grants."""
    digest = hashlib.sha256(schemas.OF_THIS_RUN.encode())
    for path in sorted(MIGRATIONS.parent.rglob("*.py")):
        digest.update(path.name.encode() + path.read_bytes())
    return f"{_TEMPLATE}{digest.hexdigest()[:16]}_"


def _drop_leftovers(postgres):
    """Drop outdated templates, and the databases of interrupted runs."""
    with psycopg.connect(postgres.url("postgres"), autocommit=True) as connection:
        names = connection.execute(
            "SELECT datname FROM pg_database WHERE starts_with(datname, 'holdfast_')"
            " AND NOT starts_with(datname, %s)",
            [_current_prefix()],
        ).fetchall()
        for (name,) in names:
            connection.execute(
                sql.SQL("DROP DATABASE IF EXISTS {} WITH (FORCE)").format(sql.Identifier(name))
            )
