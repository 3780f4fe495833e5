"""Lazy imports speed up command start without changing behaviour."""

import base64
import subprocess
import sys

import pytest

from holdfast.cli import app as cli

pytestmark = pytest.mark.system


def _printed_by(script: str) -> list[str]:
    ran = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    return ran.stdout.splitlines()


def test_version_option_imports_no_command() -> None:
    script = (
        "import sys; from holdfast.cli import app as cli; cli.main(['--version']);"
        " print('holdfast.cli.commands' in sys.modules)"
    )
    assert _printed_by(script)[-1] == "False"


def test_process_freezes_the_garbage_collector_before_exit() -> None:
    script = (
        "import atexit, gc, sys; atexit.register(lambda: print(gc.get_freeze_count() > 0));"
        " from holdfast.cli import app as cli; sys.argv[1:] = ['--version']; cli.main()"
    )
    assert _printed_by(script)[-1] == "True"


def test_balances_and_statement_commands_import_no_table_definitions() -> None:
    script = (
        "import sys; from holdfast.cli.app import build_app; build_app('balances'); build_app('statement');"
        " print('infra.postgres.tables' in sys.modules)"
    )
    assert _printed_by(script) == ["False"]


def test_command_imports_no_other_command_module() -> None:
    """Importing every command's module would slow down the start of each command."""
    script = (
        "import sys; from holdfast.cli.app import build_app; build_app('balances');"
        " print(*(name for name in sys.modules if name.startswith('holdfast.') and name.endswith('cli')))"
    )
    ran = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert ran.stdout.split() == ["holdfast.cli", "holdfast.office.sellers.balance_cli"]


@pytest.mark.parametrize("line", ["order list acme", "shop list", "trace --shop acme --order o-1"])
def test_read_only_commands_do_not_import_unneeded_heavy_libraries(
    line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Imports account for nearly all of a command's start-up time."""
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", "postgresql://holdfast:secret@127.0.0.1:1/holdfast")
    monkeypatch.setenv("HOLDFAST_BROKER_URL", "amqp://holdfast:secret@127.0.0.1:1/")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", base64.b64encode(bytes(32)).decode())
    script = (
        f"import sys; from holdfast.cli import app as cli; code = cli.main({[*line.split(), '--json']});"
        " print(code, *sys.modules)"
    )
    ran = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    code, *imported = ran.stdout.split()
    assert code == "1"
    assert "can't be reached" in ran.stderr
    assert not set(imported) & {
        "alembic",
        "argon2",
        "cryptography",
        "dramatiq",
        "httpx",
        "joserfc",
        "lxml",
        "mako",
        "pika",
        "prometheus_client",
        "rich",
        "schwifty",
        "structlog",
        "holdfast.cli.running",
        "schemas.inbound",
        "schemas.outgoing",
    }


def _imported_by(statement: str) -> set[str]:
    script = f"import sys; from holdfast.cli import app as cli; {statement}; print(*sys.modules)"
    return set(_printed_by(script)[-1].split())


@pytest.mark.parametrize("line", ["shop suspend", "shop key revoke", "proposal reject"])
def test_subcommand_does_not_import_the_workers_of_its_siblings(line: str) -> None:
    imported = _imported_by(f"cli.main({[*line.split(), '--no-such-option']})")
    assert "holdfast.cli.running" in imported
    assert not imported & {
        "schemas.inbound",
        "holdfast.office.shops.carry_over.commands",
        "holdfast.office.cards.commands",
        "holdfast.office.sellers.commands",
    }


def test_operators_commands_import_slow_libraries_only_when_they_use_them() -> None:
    groups = (
        "bank",
        "book",
        "dispute",
        "loss",
        "order",
        "proposal",
        "refund",
        "seller",
        "shop",
        "withdrawal",
    )
    imported = _imported_by(f"cli.build_app{groups}")
    assert "workers.payout.bank" in imported
    assert (
        imported & {"aiohttp", "alembic", "bs4", "holidays", "httpx", "jinja2", "joserfc", "uvicorn"} == set()
    )


def test_waiting_for_a_command_imports_no_other_command() -> None:
    imported = _imported_by(
        "import holdfast.office.shops.commands; from holdfast.approvals.catalogue import find_command;"
        " assert find_command('shop suspend') is holdfast.office.shops.commands.SuspendShop"
    )
    assert "holdfast.office.repair.commands" not in imported


def test_importing_the_events_builds_no_validator() -> None:
    script = (
        "import schemas.inbound, schemas.outgoing; from schemas.order_paid import OrderPaid;"
        " print(OrderPaid.__pydantic_complete__, schemas.outgoing.OrderHeld.__pydantic_complete__)"
    )
    assert _printed_by(script) == ["False False"]


def test_mistyped_subcommand_is_compared_with_the_lazily_loaded_ones() -> None:
    assert "'suspend'" in cli.run_command(["shop", "suspnd"]).message


@pytest.mark.parametrize(
    "command", ["shop list", "shop create", "shop key", "shop webhook set", "order find"]
)
def test_lazily_loaded_subcommand_has_the_same_help_as_in_its_group(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = [*command.split(), "--help"]
    cli.build_app(arguments[0])(args=arguments, prog_name="holdfast", standalone_mode=False)
    expected = capsys.readouterr().out
    assert cli.main(arguments) == 0
    assert capsys.readouterr().out == expected


def test_garbage_collection_is_enabled_while_a_command_runs() -> None:
    """Garbage collection is disabled during imports, but long-running commands such as the audit need it."""
    script = (
        "import gc, sys; from holdfast.cli import app as cli; sys.argv[1:] = ['--version'];"
        " cli.print_line = lambda _line: print(gc.isenabled()); cli.main()"
    )
    assert _printed_by(script) == ["True"]


@pytest.mark.parametrize("arguments", [["--help"], ["worker", "--help"]])
def test_help_and_the_launcher_import_no_database_code(arguments: list[str]) -> None:
    script = (
        f"import sys; from holdfast.cli import app; app.main({arguments}); print('sqlalchemy' in sys.modules)"
    )
    assert _printed_by(script)[-1] == "False"


def test_help_from_stored_summaries_equals_help_from_loaded_commands(
    capsys: pytest.CaptureFixture[str],
) -> None:
    cli.build_app()(args=["--help"], prog_name="holdfast", standalone_mode=False)
    expected = capsys.readouterr().out
    assert cli.main(["--help"]) == 0
    assert capsys.readouterr().out == expected, "run `make contract`"


def _run_after_command(arguments, statements):
    """Run `main` as the `holdfast` program does, and then more code in its process."""
    script = f"import sys; from holdfast.cli import app as cli; sys.argv[1:] = {arguments}; cli.main()"
    return subprocess.run(
        [sys.executable, "-c", f"{script}; print('---'); {statements}"],
        capture_output=True,
        text=True,
        check=True,
    )


def test_command_imports_only_what_it_uses():
    imported = _run_after_command(["clawback", "add", "--help"], "print(*sys.modules)").stdout.split()
    assert "holdfast.office.sellers.clawback_commands" in imported
    assert "sqlalchemy" not in imported


@pytest.mark.parametrize("command", ["worker", "run", "console", "doctor"])
def test_services_and_timed_checks_import_eagerly(command):
    assert _run_after_command([command, "--help"], "print(sys.get_lazy_imports())").stdout.endswith(
        "normal\n"
    )


def test_module_that_is_imported_during_a_command_logs_nothing():
    ran = _run_after_command(["--version"], "from workers.relay.reconciler import log; log.error('noise')")
    assert ran.stdout.endswith("---\n")
    assert ran.stderr == ""


def test_lazy_imports_still_teach_psycopg_the_arrays():
    statements = "import infra.postgres.engine; print('infra.postgres.arrays' in sys.modules)"
    assert _run_after_command(["--version"], statements).stdout.endswith("True\n")


def test_every_command_has_the_same_help_with_lazy_imports():
    statements = (
        "import typer.main; pending = [typer.main.get_command(cli.build_app())]\n"
        "for command in pending:\n"
        "    pending += getattr(command, 'commands', {}).values()\n"
        "    print(command.name, command.help, [(p.opts, p.help, p.required) for p in command.params])"
    )
    eager = _printed_by(f"from holdfast.cli import app as cli; {statements}")
    lazy = _run_after_command(["--version"], statements).stdout.partition("---\n")[2]
    assert len(eager) > 200
    assert lazy.splitlines() == eager
