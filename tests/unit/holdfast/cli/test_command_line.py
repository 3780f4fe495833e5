"""Exit codes and one-line error messages of the command line, without any server."""

import base64
import functools
import json
from collections.abc import Callable, Iterator
from importlib.metadata import version
from io import StringIO
from pathlib import Path

import pytest
import typer.main
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from accounting.actions.policy import Resource
from accounting.audit.run import CHECKS
from holdfast.cli import app as cli
from holdfast.cli.commands import topology
from holdfast.cli.commands.doctor import blocks
from holdfast.doctor.diagnosis import Diagnosis
from holdfast.environment import Environment
from tools.commands_page import commands

_NOWHERE = "127.0.0.1:1"


@pytest.fixture(autouse=True)
def _unreachable_services(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Valid settings that point to no running server."""
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", f"postgresql://holdfast:db-secret@{_NOWHERE}/holdfast")
    monkeypatch.setenv("HOLDFAST_BROKER_URL", f"amqp://holdfast:mq-secret@{_NOWHERE}/")
    monkeypatch.setenv("HOLDFAST_BANK_URL", f"http://{_NOWHERE}")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", base64.b64encode(bytes(32)).decode())


@pytest.fixture(autouse=True, scope="module")
def _commands_built_once() -> Iterator[None]:
    """Typer builds an app's commands anew for each call, which takes longer than these commands do."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(typer.main, "get_command", functools.cache(typer.main.get_command))
        yield


Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Run:
    def run_command(*arguments: str, stdin: str = "") -> tuple[int, str, str]:
        monkeypatch.setattr("sys.stdin", StringIO(stdin))
        exit_code = cli.main(arguments)
        printed = capsys.readouterr()
        return exit_code, printed.out, printed.err

    return run_command


def a_public_key() -> str:
    return base64.b64encode(Ed25519PrivateKey.generate().public_key().public_bytes_raw()).decode()


@pytest.mark.parametrize(
    "arguments",
    [
        ("no-such-command",),
        ("shop", "update"),
        ("shop", "update", "Not A Shop"),
        ("shop", "update", "acme", "--protection-days", "2"),
        ("shop", "update", "acme", "--protection-days", "8"),
        ("shop", "update", "acme", "--protection-days", "three"),
        ("shop", "update", "acme", "--funding", "hoped-for"),
        ("shop", "update", "acme", "--fee-bps", "10001"),
        ("shop", "update", "acme", "--operator", " "),
        ("shop", "key", "add", "acme", "--ed25519", "AAAA"),
        ("shop", "key", "add", "acme", "--scope", "everything", "--ed25519", "AAAA"),
        ("shop", "key", "add", "acme", "--scope", "orders"),
        ("shop", "key", "add", "acme", "--scope", "orders", "--ed25519", "not base64"),
        (
            "shop",
            "key",
            "add",
            "acme",
            "--scope",
            "orders",
            "--ed25519",
            base64.b64encode(bytes(32)).decode(),
        ),
        ("shop", "key", "add", "acme", "--scope", "orders", "--hmac-file", "/no/such/file"),
        ("shop", "key", "add", "acme", "--scope", "orders", "--hmac-file", "-", "--ed25519", "-"),
        ("shop", "key", "revoke", "acme", "not-a-uuid"),
        ("balances",),
        ("balances", "--shop", "acme", "--seller", "s\n1"),
        ("trace",),
        ("events", "replay", "--shop", "acme", "--since", "yesterday"),
        ("events", "replay", "--shop", "acme", "--since", "2026-11-23T08:00:00"),
        ("quarantine", "replay", "--reason", "bad_signature"),
        ("quarantine", "replay", "--why", "x"),
        ("quarantine", "discard", "--why", "", "--reason", "bad_signature"),
        ("quarantine", "show", "not-a-uuid"),
        ("quarantine", "list", "--limit", "0"),
    ],
)
def test_bad_usage_exits_2_with_a_one_line_error(run: Run, arguments: tuple[str, ...]) -> None:
    exit_code, out, err = run(*arguments)
    assert exit_code == 2
    assert out == ""
    assert err.startswith("holdfast: ")
    assert err.count("\n") == 1


def test_only_the_owner_can_name_an_approver() -> None:
    taking = [
        name
        for name, command in commands()
        for option in command.params
        if "--second-operator" in option.opts
    ]
    assert taking == ["recover resume"]


@pytest.mark.parametrize("second", ["anna", " anna ", "ANNA", "\uff21nna", "an\u200bna", "", "  ", "\u200b"])
def test_same_operator_under_another_spelling_is_refused_as_approver(run: Run, second: str) -> None:
    """The refusal comes before any query; the database is unreachable here."""
    arguments = ["recover", "resume", "--why=seen", "--operator= Anna"]
    exit_code, out, err = run(*arguments, f"--second-operator={second}")
    assert exit_code == 2
    assert out == ""
    assert err.count("\n") == 1
    assert "--second-operator" in err
    assert run(*arguments, "--second-operator=Hannah")[0] == 1, "two people get as far as what is away"


@pytest.mark.parametrize("name", ["", " ", "\u200b"])
def test_operator_name_is_required(run: Run, name: str) -> None:
    exit_code, _, err = run("withdrawal", "approve", "acme", "w-1", "--why=seen", f"--by={name}")
    assert exit_code == 2
    assert "--operator" in err


def test_missing_command_shows_the_help_and_exits_2(run: Run) -> None:
    exit_code, out, err = run()
    assert exit_code == 2
    assert "balances" in out
    assert err == ""


def test_help_exits_0(run: Run) -> None:
    assert run("shop", "update", "--help")[0] == 0


@pytest.mark.parametrize(
    ("arguments", "place", "variable"),
    [
        (("balances", "--shop", "acme"), "database", "HOLDFAST_DATABASE_URL"),
        (("audit",), "database", "HOLDFAST_DATABASE_URL"),
        (("migrate",), "database", "HOLDFAST_DATABASE_URL"),
        (("keys", "public"), "database", "HOLDFAST_DATABASE_URL"),
        (("shop", "list"), "database", "HOLDFAST_DATABASE_URL"),
        (("topology", "apply"), "broker", "HOLDFAST_BROKER_URL"),
        (("topology", "verify"), "broker", "HOLDFAST_BROKER_URL"),
    ],
)
def test_unavailable_server_exits_1_and_is_named_without_its_password(
    run: Run, arguments: tuple[str, ...], place: str, variable: str
) -> None:
    exit_code, out, err = run(*arguments)
    assert exit_code == 1
    assert out == ""
    assert err.count("\n") == 1
    assert f"the {place} at {_NOWHERE}" in err
    assert variable in err
    assert "secret" not in err


@pytest.mark.parametrize(
    ("missing", "arguments"),
    [
        ("HOLDFAST_DATABASE_URL", ("balances", "--shop", "acme")),
        ("HOLDFAST_BROKER_URL", ("topology", "apply")),
        ("HOLDFAST_ENCRYPTION_KEY", ("migrate",)),
    ],
)
def test_missing_setting_exits_2_and_names_the_variable(
    run: Run, monkeypatch: pytest.MonkeyPatch, missing: str, arguments: tuple[str, ...]
) -> None:
    monkeypatch.delenv(missing)
    exit_code, _, err = run(*arguments)
    assert exit_code == 2
    assert missing in err
    assert err.count("\n") == 1


def test_command_ignores_missing_or_invalid_settings_that_it_does_not_need(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HOLDFAST_BROKER_URL")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", "rubbish")
    assert "the database at" in run("balances", "--shop", "acme")[2]


def test_command_cannot_use_an_undeclared_resource() -> None:
    """Otherwise a command could use a placeholder, such as a dummy encryption key, as if it were real."""
    environment = Environment(Resource.DATABASE)
    with pytest.raises(AssertionError, match="VAULT"):
        _ = environment.vault
    with pytest.raises(AssertionError, match="BROKER"):
        _ = environment.broker_url


def test_production_refuses_a_shortened_day_length_for_protection_periods(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_ENVIRONMENT", "production")
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", "2")
    exit_code, _, err = run("topology", "apply")
    assert exit_code == 2
    assert "HOLDFAST_PROTECTION_DAY_SECONDS" in err


def test_error_about_an_invalid_key_does_not_print_the_key(run: Run, tmp_path: Path) -> None:
    secret = "whsec_" + base64.b64encode(b"far too short").decode()
    file = tmp_path / "secret"
    file.write_text(secret)
    exit_code, out, err = run("shop", "key", "add", "acme", "--scope", "orders", "--hmac-file", str(file))
    assert exit_code == 2
    assert secret[6:] not in out + err


@pytest.mark.parametrize("option", ["--ed25519", "--hmac-file"])
def test_a_key_can_come_from_standard_input(run: Run, option: str) -> None:
    key = a_public_key() if option == "--ed25519" else "whsec_" + base64.b64encode(b"k" * 32).decode()
    exit_code, _, err = run("shop", "key", "add", "acme", "--scope", "orders", option, "-", stdin=key + "\n")
    # The key was read and is valid, so the command fails only at the database.
    assert exit_code == 1
    assert "the database at" in err


def test_unexpected_exception_is_reported_in_one_line(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object, **__: object) -> None:
        raise RuntimeError("first line\nsecond line")

    monkeypatch.setattr(topology, "check_version", broken)
    exit_code, _, err = run("topology", "apply")
    assert exit_code == 1
    assert err == "holdfast: unexpected error: RuntimeError: first line\n"


def test_doctor_reports_every_component_with_a_remedy_for_each_failure(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_BANK_URL", f"http://{_NOWHERE}")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", "rubbish")
    exit_code, out, err = run("doctor", "--json")
    assert (exit_code, err) == (1, "")
    checks = {check["name"]: check for check in json.loads(out)["checks"]}
    assert {"settings", "database", "broker", "bank"} <= set(checks)
    assert all(check["remedy"] for check in checks.values() if not check["ok"])
    assert "secret" not in out


def test_doctor_wraps_at_100_columns_without_splitting_names(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_BANK_URL", f"http://{_NOWHERE}")
    exit_code, out, _ = run("doctor")
    assert exit_code == 1
    assert max(map(len, out.splitlines())) <= 100
    assert "-> start it, or check HOLDFAST_DATABASE_URL" in " ".join(out.split())
    long_name = "x-" * 60
    [_, *lines] = blocks([Diagnosis("queues", False, f"nobody reads {long_name}", "start a worker")])
    assert long_name in lines[0]


def test_version_is_printed_without_a_command(run: Run) -> None:
    assert run("--version") == (0, f"holdfast {version('holdfast')}\n", "")


@pytest.mark.parametrize(
    "named",
    [
        ("acme", "s-1"),
        ("--shop", "acme", "s-1"),
        ("--seller=s-1", "acme"),
        ("--seller", "s-1", "--shop=acme"),
    ],
)
def test_shop_and_seller_are_accepted_as_positional_arguments_or_options(
    run: Run, named: tuple[str, ...]
) -> None:
    exit_code, _, err = run("seller", "unlock", *named, "--why", "called back")
    assert exit_code == 1, "read, and only the database is missing"
    assert "the database at" in err, "read, and only the database is missing"


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("clawback", "add", "--amount", "10.50", "--currency", "EUR"), "10.50 EUR is 1050"),
        (("clawback", "add", "--currency", "KWD", "--amount", "10,5"), "10.5 KWD is 10500"),
        (("seller", "limits", "acme", "--per-day", "10.50", "--currency", "JPY"), "JPY has 0 digits"),
    ],
)
def test_decimal_amount_is_refused_with_a_hint_about_minor_units(
    run: Run, arguments: tuple[str, ...], expected: str
) -> None:
    exit_code, _, err = run(*arguments)
    assert exit_code == 2
    assert expected in err


def test_missing_setting_suggests_the_local_env_file_if_it_exists(
    run: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("HOLDFAST_DATABASE_URL")
    assert "`. .local/env`" not in run("shop", "list")[2]
    (tmp_path / ".local").mkdir()
    (tmp_path / ".local" / "env").touch()
    assert "`. .local/env`" in run("shop", "list")[2]


@pytest.mark.parametrize(
    ("variable", "url", "command"),
    [
        ("HOLDFAST_DATABASE_URL", "postgresql://a:b@nobody.invalid/x", ("shop", "list")),
        ("HOLDFAST_BROKER_URL", "amqp://a:b@nobody.invalid/", ("topology", "verify")),
    ],
)
def test_unresolvable_host_advises_checking_the_url_not_starting_the_server(
    run: Run, monkeypatch: pytest.MonkeyPatch, variable: str, url: str, command: tuple[str, ...]
) -> None:
    monkeypatch.setenv(variable, url)
    err = run(*command)[2]
    assert f"check the host in {variable}" in err
    assert "start it" not in err


def test_help_shows_a_complete_example_command(run: Run) -> None:
    assert "holdfast seller unlock acme s-1 --why" in " ".join(run("seller", "unlock", "--help")[1].split())


def test_audit_check_names_are_unique() -> None:
    names = [check.name for check in CHECKS]
    assert len(names) == len(set(names))
