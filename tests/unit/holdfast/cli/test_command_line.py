"""Exit codes and the one line on standard error, without any service."""

import base64
import functools
import json
import shlex
from collections.abc import Callable, Iterator
from importlib.metadata import version
from io import StringIO
from pathlib import Path

import pytest
import typer.main
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from accounting.actions.policy import Resource
from accounting.audit.run import CHECKS
from holdfast.approvals.catalogue import all_policies
from holdfast.cli import app as cli
from holdfast.cli.commands import topology
from holdfast.cli.commands.doctor import blocks
from holdfast.command_names import current_name
from holdfast.doctor.diagnosis import Diagnosis
from holdfast.environment import Environment
from tools.commands_page import commands

_NOWHERE = "127.0.0.1:1"


@pytest.fixture(autouse=True)
def _unreachable_services(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Settings that are valid but lead nowhere."""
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
        ("shop", "add"),
        ("shop", "add", "Not A Shop"),
        ("shop", "add", "acme", "--protection-days", "2"),
        ("shop", "add", "acme", "--protection-days", "8"),
        ("shop", "add", "acme", "--protection-days", "three"),
        ("shop", "add", "acme", "--funding", "hoped-for"),
        ("shop", "add", "acme", "--fee-bps", "10001"),
        ("shop", "add", "acme", "--operator", " "),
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
def test_bad_usage_is_exit_2_and_one_line(run: Run, arguments: tuple[str, ...]) -> None:
    exit_code, out, err = run(*arguments)
    assert exit_code == 2
    assert out == ""
    assert err.startswith("holdfast: ")
    assert err.count("\n") == 1


_FILES = {
    name: str(Path(__file__).with_name(name))
    for name in ("account.json", "balances.csv", "received.csv", "statement.xml")
}
_TWO_NAMES = {
    name: [_FILES.get(word, word) for word in shlex.split(command.example)]
    for name, command in commands()
    if any("--second-operator" in parameter.opts for parameter in command.params)
}


def test_every_dual_control_command_is_covered_below() -> None:
    assert set(_TWO_NAMES) == {current_name(name) for name, policy in all_policies().items() if policy.what}


@pytest.mark.parametrize("command", sorted(_TWO_NAMES))
@pytest.mark.parametrize("second", ["anna", " anna ", "ANNA", "\uff21nna", "an\u200bna", "", "  ", "\u200b"])
def test_one_person_is_not_two_however_the_name_is_written(run: Run, command: str, second: str) -> None:
    """Refused before anything is asked of the database, which is nowhere."""
    arguments = [*command.split(), *_TWO_NAMES[command], "--why=seen", "--operator= Anna"]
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


def test_no_command_shows_the_help_and_is_exit_2(run: Run) -> None:
    exit_code, out, err = run()
    assert exit_code == 2
    assert "balances" in out
    assert err == ""


def test_help_is_exit_0(run: Run) -> None:
    assert run("shop", "add", "--help")[0] == 0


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
def test_a_missing_setting_is_exit_2_and_named(
    run: Run, monkeypatch: pytest.MonkeyPatch, missing: str, arguments: tuple[str, ...]
) -> None:
    monkeypatch.delenv(missing)
    exit_code, _, err = run(*arguments)
    assert exit_code == 2
    assert missing in err
    assert err.count("\n") == 1


def test_a_setting_that_is_not_needed_may_be_missing_or_wrong(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HOLDFAST_BROKER_URL")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", "rubbish")
    assert "the database at" in run("balances", "--shop", "acme")[2]


def test_command_cannot_use_an_undeclared_resource() -> None:
    """A stand-in must never be taken for the real thing, least of all the encryption key."""
    environment = Environment(Resource.DATABASE)
    with pytest.raises(AssertionError, match="VAULT"):
        _ = environment.vault
    with pytest.raises(AssertionError, match="BROKER"):
        _ = environment.broker_url


def test_production_refuses_a_short_day(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOLDFAST_ENVIRONMENT", "production")
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", "2")
    exit_code, _, err = run("topology", "apply")
    assert exit_code == 2
    assert "HOLDFAST_PROTECTION_DAY_SECONDS" in err


def test_key_material_is_never_repeated(run: Run, tmp_path: Path) -> None:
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
    # It was read and is good: what is missing now is the database.
    assert exit_code == 1
    assert "the database at" in err


def test_a_mistake_of_ours_is_one_line_too(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object, **__: object) -> None:
        raise RuntimeError("first line\nsecond line")

    monkeypatch.setattr(topology, "check_version", broken)
    exit_code, _, err = run("topology", "apply")
    assert exit_code == 1
    assert err == "holdfast: unexpected error: RuntimeError: first line\n"


def test_doctor_reports_every_part_and_a_remedy_for_each(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOLDFAST_BANK_URL", f"http://{_NOWHERE}")
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", "rubbish")
    exit_code, out, err = run("doctor", "--json")
    assert (exit_code, err) == (1, "")
    checks = {check["name"]: check for check in json.loads(out)["checks"]}
    assert {"settings", "database", "broker", "bank"} <= set(checks)
    assert all(check["remedy"] for check in checks.values() if not check["ok"])
    assert "secret" not in out


def test_doctor_fits_beside_something_else_and_cuts_no_name(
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
def test_shop_and_seller_are_given_by_place_or_by_name(run: Run, named: tuple[str, ...]) -> None:
    exit_code, _, err = run("seller", "unlock", *named, "--why", "called back")
    assert exit_code == 1, "read, and only the database is missing"
    assert "the database at" in err, "read, and only the database is missing"


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("claim", "add", "--amount", "10.50", "--currency", "EUR"), "10.50 EUR is 1050"),
        (("claim", "add", "--currency", "KWD", "--amount", "10,5"), "10.5 KWD is 10500"),
        (("seller", "limits", "acme", "--per-day", "10.50", "--currency", "JPY"), "JPY has 0 digits"),
    ],
)
def test_an_amount_with_a_point_is_answered_in_minor_units(
    run: Run, arguments: tuple[str, ...], said: str
) -> None:
    exit_code, _, err = run(*arguments)
    assert exit_code == 2
    assert said in err


def test_missing_settings_hint_at_those_of_what_make_up_has_started(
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
def test_a_host_that_has_no_address_is_not_to_be_started(
    run: Run, monkeypatch: pytest.MonkeyPatch, variable: str, url: str, command: tuple[str, ...]
) -> None:
    monkeypatch.setenv(variable, url)
    err = run(*command)[2]
    assert f"check the host in {variable}" in err
    assert "start it" not in err


def test_help_ends_with_a_whole_call(run: Run) -> None:
    assert "holdfast seller unlock acme s-1 --why" in " ".join(run("seller", "unlock", "--help")[1].split())


def test_audit_checks_have_names_of_their_own() -> None:
    names = [check.name for check in CHECKS]
    assert len(names) == len(set(names))
