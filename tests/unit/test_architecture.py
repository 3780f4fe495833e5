"""The layout's rules: one writer per table, SQL only in stores, and nothing depends on the command line."""

import ast
import re
from fnmatch import fnmatch

import pytest

from infra.postgres import tables
from tests.workflow_support.sources import ROOT, sources, texts
from tests.workflow_support.table_owners import OWNERS

FOREIGN_WRITES = [
    # Retention overwrites personal data, with the database owner's login.
    "accounting/retention/personal_store.py writes destinations",
    "accounting/retention/personal_store.py writes proposals",
    "accounting/retention/personal_store.py writes verified_names",
    # Retention deletes what it has archived, with the database owner's login.
    "accounting/retention/store.py writes events",
    "accounting/retention/store.py writes inbox",
    "accounting/retention/store.py writes password_attempts",
    "accounting/retention/store.py writes signed_messages",
    # The demo tampers with the database, to show that the audit notices.
    "holdfast/sandbox/demo/insiders.py writes bank_credits",
    "holdfast/sandbox/demo/insiders.py writes holds",
    # Health checks, which roll their write back.
    "infra/postgres/probe.py writes outbox",
    "infra/postgres/write_probe.py writes operator_actions",
]
MAY_HAVE_SQL = (
    "*/store.py",
    "*_store.py",
    "accounting/audit/*",
    "workers/query/*",
    "holdfast/office/*",  # its lists and figures; the next test keeps SQL out of its commands and pages
    "holdfast/monitoring/*",
    "infra/*",
    "accounting/derived_ids.py",  # fragments for stores and the audit; it runs none
    "accounting/journal/*",  # the ledger's store
    "banks/iso20022/*",  # the connector, with a schema of its own
    "holdfast/deploy/installation.py",  # runs the role catalogue's statements
    "holdfast/sandbox/*",  # sets up private servers
    "workers/runtime/*",  # probes the database
)

_WRITE = re.compile(
    r"\b(?:INSERT\s+INTO|(?<!FOR )(?<!DO )UPDATE|DELETE\s+FROM|MERGE\s+INTO|TRUNCATE|COPY)\s+(\w+)"
)
_STATEMENT = re.compile(r"\b(SELECT\s+\S|INSERT\s+INTO\s|UPDATE\s+\S+\s+(AS\s+\w+\s+)?SET\s|DELETE\s+FROM\s)")
_BUILDERS = {"select", "insert", "update", "delete", "text", "exists"}
_WRITERS = re.compile(r"(insert|update|delete|upsert|copy)(_\w+)?")


def imported(tree):
    """Return the dotted name behind each imported name."""
    names = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            names |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
        elif isinstance(node, ast.Import):
            names |= {alias.asname or alias.name: alias.name for alias in node.names}
    return names


def resolve(node, names):
    first, dot, rest = ast.unparse(node).partition(".")
    return names.get(first, "") + dot + rest


def written_tables(tree):
    """Return the tables that SQL text writes, or that are given to `insert`, `insert_rows` and the like."""
    found = {table for text in texts(tree) for table in _WRITE.findall(text)}
    names = imported(tree)
    for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
        function = call.func
        if _WRITERS.fullmatch(resolve(function, names).rpartition(".")[2] or ast.unparse(function)):
            given = [*call.args, *(keyword.value for keyword in call.keywords)]
            for node in [*given, function.value] if isinstance(function, ast.Attribute) else given:
                module, _, name = resolve(node, names).rpartition(".")
                if module == tables.__name__:
                    found.add(getattr(tables, name).name)
    return found & tables.metadata.tables.keys()


def foreign_writes(modules):
    return sorted(
        f"{path} writes {table}"
        for path, tree in modules.items()
        for table in written_tables(tree)
        if not any(path.startswith(package) and table in owned.split() for package, owned in OWNERS.items())
    )


def has_sql(tree):
    builders = {name for name in imported(tree).values() if name.startswith("sqlalchemy")}
    uses_core = any(name.rpartition(".")[2] in _BUILDERS for name in builders)
    return uses_core or any(_STATEMENT.search(text) for text in texts(tree))


def test_each_table_has_one_owning_package():
    assert sorted(table for owned in OWNERS.values() for table in owned.split()) == sorted(
        tables.metadata.tables
    )
    assert [package for package in OWNERS if not (ROOT / package).is_dir()] == []


def test_table_is_written_only_by_its_owning_package():
    assert foreign_writes(sources()) == FOREIGN_WRITES


@pytest.mark.parametrize(
    "code",
    [
        'text("UPDATE holds SET state = 1")',
        'text(f"WITH gone AS (DELETE FROM holds WHERE {x} RETURNING 1) SELECT 1")',
        'text("""INSERT INTO\n holds VALUES (1)""")',
        "from sqlalchemy import update\nfrom infra.postgres.tables import holds\nupdate(holds)",
        "from infra.postgres.tables import holds as kept\nkept.delete()",
        "from infra.postgres import bulk, tables\nbulk.insert_rows(connection, tables.holds, rows)",
    ],
)
def test_ownership_check_detects_a_write_to_another_packages_table(code):
    modules = {path: ast.parse(code) for path in ("workers/relay/store.py", "workers/escrow/holds/store.py")}
    assert foreign_writes(modules) == ["workers/relay/store.py writes holds"]


def test_sql_is_only_in_stores_the_audit_the_read_model_and_infra():
    elsewhere = {path for path in sources() if not any(fnmatch(path, allowed) for allowed in MAY_HAVE_SQL)}
    assert sorted(path for path in elsewhere if has_sql(sources()[path])) == []


def test_commands_and_pages_of_the_back_office_have_no_sql():
    callers = [
        path for path in sources() if re.fullmatch(r"holdfast/office/.*(commands|cli|pages)\.py", path)
    ]
    assert "holdfast/office/refunds/commands.py" in callers
    assert [path for path in callers if has_sql(sources()[path])] == []


def test_sql_detector_recognises_raw_text_and_sqlalchemy_core():
    assert has_sql(ast.parse('connection.exec_driver_sql("SELECT 1")'))
    assert has_sql(ast.parse("from sqlalchemy import select"))
    assert not has_sql(ast.parse('"""SELECT in a docstring."""\nfrom sqlalchemy import Connection'))


def test_nothing_captures_standard_output():
    def captures(node):
        is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        name = getattr(node, "attr", None) or getattr(node, "name", None)
        return name in {"redirect_stdout", "redirect_stderr", "CliRunner"} or (
            is_assigned and ast.unparse(node) in {"sys.stdout", "sys.stderr"}
        )

    assert [path for path, tree in sources().items() if any(map(captures, ast.walk(tree)))] == []


def test_only_entry_points_import_the_command_line():
    importers = [
        path
        for path, tree in sources().items()
        if not path.startswith("holdfast/cli/") and not path.endswith(("/__main__.py", "cli.py"))
        if any(name.startswith("holdfast.cli") for name in imported(tree).values())
    ]
    assert importers == []


@pytest.mark.parametrize(
    ("pattern", "homes"),
    [
        (
            r"payment_id IS NULL\s+AND \S*taken_back_at IS NULL",
            {"accounting/reconciliation/suspense.py", "infra/postgres/tables/statements.py"},
        ),
        (
            r"'sending', 'unknown', 'submitted'\)",
            {
                "infra/postgres/tables/payouts.py",
                "infra/postgres/tables/repayments.py",
                "accounting/audit/invariants/at_rest.py",
            },
        ),
        (r"NOT \(\S*awaits_room", {"workers/escrow/holds/release_conditions_store.py"}),
    ],
    ids=["unmatched credit", "open transfer", "releasable hold"],
)
def test_shared_sql_predicate_is_not_copied_to_other_modules(pattern, homes):
    found = {
        path
        for path, tree in sources().items()
        if any(re.search(pattern, literal) for literal in texts(tree))
    }
    assert found == {*homes, "accounting/audit/invariants/conditions.py"}


def test_shared_sql_expressions_appear_only_in_facts_audit_and_table_modules():
    spelled = re.compile(
        r"coalesce\(\S*open_minor,|amount_minor - \S*refunded_minor|funded_at IS (NOT )?NULL"
    )
    found = {
        path
        for path, tree in sources().items()
        if not path.startswith(("accounting/audit/", "infra/postgres/tables/"))
        and any(map(spelled.search, texts(tree)))
    }
    assert found == {"accounting/facts.py"}
