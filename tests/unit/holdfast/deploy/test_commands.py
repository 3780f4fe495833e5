"""`holdfast deploy write`, and the input that `holdfast init` refuses before it connects to anything."""

import os
import re

import pytest
import yaml

from accounting.errors import BadUsage, CommandFailed
from holdfast.cli import app as cli
from holdfast.deploy.installation import locked
from holdfast.deploy.processes import AUDIT, SET_UP
from holdfast.deploy.secret_files import CA_FILE, KUBERNETES_SECRETS, SecretFiles
from holdfast.deploy.secret_plan import Addresses, InUse, add_missing_secrets
from holdfast.deploy.urls import Login, login_of, with_ca_file, with_login
from holdfast.deploy.verifiers import is_verifier, make_verifier
from holdfast.launcher.catalogue import PROCESSES
from infra.database_hosts import conninfo_of
from infra.files import write_whole
from infra.rabbitmq.access import installation_users
from tests.unit.holdfast.deploy.deployment_files import WRITTEN


def test_write_keeps_edited_files_unless_forced(tmp_path, capsys):
    write = ["deploy", "write", str(tmp_path)]
    assert cli.main(write) == 0
    assert cli.main(write) == 0
    assert {
        str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()
    } == WRITTEN.keys()
    (tmp_path / "compose.yaml").write_text("edited")
    (tmp_path / "servers.yaml").unlink()
    assert cli.main(write) == 1
    assert "compose.yaml" in capsys.readouterr().err
    assert (tmp_path / "compose.yaml").read_text() == "edited"
    assert not (tmp_path / "servers.yaml").exists()
    assert cli.main([*write, "--force", "--image", "example.com/escrow:7"]) == 0
    assert "image: example.com/escrow:7\n" in (tmp_path / "compose.yaml").read_text()
    assert not any("holdfast:0." in path.read_text() for path in tmp_path.rglob("*.yaml"))
    assert cli.main([*write, "--force", "--image", "a\nb: c"]) == 2


@pytest.mark.parametrize(
    ("variables", "options", "expected"),
    [
        ({"DATABASE_URL": ""}, "", "set HOLDFAST_DATABASE_URL"),
        ({"DATABASE_URL": "mysql://a:hunter2@db.invalid/x"}, "", "must be a URL of PostgreSQL"),
        ({"DATABASE_URL": "postgresql://a:hunter2@db.invalid"}, "", "must name a database"),
        ({"DATABASE_URL": "postgresql://a:hunter2@db.invalid/x"}, "", "sslmode=verify-full"),
        ({"BROKER_MANAGEMENT_URL": ""}, "", "set HOLDFAST_BROKER_MANAGEMENT_URL"),
        ({"BROKER_MANAGEMENT_URL": "https://mq.invalid"}, "", "https://USER:PASSWORD@HOST"),
        ({"BROKER_MANAGEMENT_URL": "https://a:hunter2@mq.invalid:x"}, "", "https://USER:PASSWORD@HOST"),
        ({"BROKER_MANAGEMENT_URL": "http://a:hunter2@mq.invalid"}, "", "must be https"),
        ({}, "--broker-url amqps://a:hunter2@mq.invalid/x", "--broker-url must have the form amqps://HOST"),
        ({}, "--ca-file text", "cannot load certificates from text"),
        ({}, "--operator ada=text", "does not hold a SCRAM-SHA-256 verifier"),
        ({}, "--operator =text", "must begin with a person's login"),
        ({}, "--ca-for broker", "--ca-for needs --ca-file"),
        ({}, "--api-url https://a.invalid", "out/api.key: No such file"),
        ({}, "--sellers-url http://a.invalid", "--sellers-url must have the form https://"),
        ({}, "--console-url https://a.invalid/console", "--console-url must have the form https://"),
        ({}, "--api-url https://a.invalid --proxies 0.0.0.0/0", "--proxies: must name the proxy's"),
        ({}, "--proxies 10.0.0.7", "--proxies needs"),
        ({}, "--for compose --console-url https://a.invalid", "give only --api-url and --sellers-url"),
        ({}, "--bank-profile text", "the bank's profile"),
    ],
)
def test_init_explains_bad_input(  # noqa: PLR0917
    variables, options, expected, tmp_path, monkeypatch, capsys
):
    valid = {
        "DATABASE_URL": "postgresql://a:hunter2@db.invalid/x?sslmode=verify-full",
        "BROKER_MANAGEMENT_URL": "https://a:hunter2@mq.invalid",
    }
    for name, value in (valid | variables).items():
        monkeypatch.setenv(f"HOLDFAST_{name}", value)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "text").write_text("hunter2")
    assert cli.main(["init", "--out", "out", *options.split()]) == 2
    error = capsys.readouterr().err
    assert expected in error, error
    assert "hunter2" not in error, error
    assert list(tmp_path.glob("out/*")) == []


def test_process_url_keeps_the_administrators_hosts_but_not_their_credentials():
    admin = "postgresql://adm:pw@db1,[::1]:6432/my%20db?target_session_attrs=read-write&sslkey=/k&passfile=/p"
    login = Login("a@b", "p/w?'")
    url = with_ca_file(with_login(admin, login), "/etc/my ca.pem")
    assert login_of(url) == login
    assert conninfo_of(with_login(url, None)) == {
        "host": "db1,::1",
        "port": "5432,6432",
        "dbname": "my db",
        "target_session_attrs": "read-write",
        "sslmode": "verify-full",
        "sslrootcert": "/etc/my ca.pem",
    }
    assert "'" not in url


def test_password_verifiers_are_salted_and_require_long_ascii_passwords():
    first = make_verifier("a" * 16)
    second = make_verifier("a" * 16)
    assert is_verifier(first) is True
    assert first != second
    assert is_verifier(first[:-2]) is False
    for password in ("a" * 15, "ä" * 16):
        with pytest.raises(BadUsage, match="16 or more"):
            make_verifier(password)


def test_topology_definitions_warn_of_users_without_a_password(tmp_path, capsys):
    users = [user.name for user in installation_users()]
    passwords = tmp_path / "passwords"
    for given, is_warned in ((users[:-2], True), (users, False)):
        passwords.write_text("".join(f"{name}:{'x' * 16}\n" for name in given))
        assert cli.main(["topology", "definitions", "--passwords-file", str(passwords)]) == 0
        warning = capsys.readouterr().err
        assert [name for name in users if name in warning] == (users[-2:] if is_warned else [])


@pytest.mark.parametrize(("stored", "options"), [("development", []), ("production", ["--development"])])
def test_init_refuses_a_development_folder_for_production_and_vice_versa(
    stored, options, tmp_path, monkeypatch, capsys
):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", "postgresql://a:b@db.invalid/x")
    monkeypatch.setenv("HOLDFAST_BROKER_MANAGEMENT_URL", "http://a:b@mq.invalid")
    (tmp_path / "settings.env").write_text(f"HOLDFAST_ENVIRONMENT={stored}\n")
    assert cli.main(["init", "--out", str(tmp_path), *options]) == 2
    assert f"settings.env says {stored}" in capsys.readouterr().err


def test_init_writes_complete_secrets_with_fixed_permissions_under_any_umask(tmp_path):
    """
    The set-up secrets include the bank's URL. Secret files get mode 0600, while the CA certificate
    stays readable by every user.
    """
    files = SecretFiles(tmp_path / "etc")
    addresses = Addresses("postgresql://db.invalid/holdfast", "amqps://mq.invalid/", "https://bank.invalid")
    add_missing_secrets(
        files, [SET_UP, *PROCESSES.values(), AUDIT], addresses, InUse((), (), has_schema=False), "bank"
    )
    assert files.variables("set-up")["HOLDFAST_BANK_URL"] == files.variables("payout")["HOLDFAST_BANK_URL"]
    before = os.umask(0o077)
    try:
        with locked(files.folder):
            write_whole(files.folder / CA_FILE, "certificate")
            files.write("set-up")
    finally:
        assert os.umask(before) == 0o077
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")}
    assert modes == {"etc": 0o755, "tls": 0o755, "ca.pem": 0o644, "set-up.env": 0o600}
    files.write_kubernetes_secrets([SET_UP, *PROCESSES.values(), AUDIT], namespace="holdfast", more={})
    written = yaml.safe_load_all((files.folder / KUBERNETES_SECRETS).read_text())
    keys = {(secret["metadata"]["name"], key) for secret in written for key in secret.get("stringData", ())}
    needed = re.findall(r"secretKeyRef: \{name: ([\w-]+), key: ([\w-]+)\}", "".join(WRITTEN.values()))
    # Optional, because secrets from an earlier release lack it.
    assert keys == {*needed, ("holdfast-approvals", "sellers-public-key")}


def test_the_verifier_command_prints_only_a_hash(monkeypatch, capsys):
    monkeypatch.setattr("getpass.getpass", lambda _prompt: "a typed pass phrase")
    assert cli.main(["deploy", "verifier"]) == 0
    assert is_verifier(capsys.readouterr().out.strip())


def refusal_of_secrets(folder, in_use):
    addresses = Addresses("postgresql://db.invalid/x", "amqps://mq.invalid/", "https://bank.invalid")
    with pytest.raises(CommandFailed) as refused:
        add_missing_secrets(SecretFiles(folder), [SET_UP, PROCESSES["escrow"]], addresses, in_use, None)
    assert "delete" not in str(refused.value), "they may be another installation's"
    return str(refused.value)


def test_init_reports_a_broker_used_by_another_installation_and_advises_another_schema(tmp_path):
    refusal = refusal_of_secrets(tmp_path, InUse((), ["holdfast-operator"], has_schema=False))
    assert "another installation with the schema `public` uses this broker" in refusal
    assert "set HOLDFAST_DATABASE_SCHEMA" in refusal


def test_init_advises_resetting_lost_passwords_only_if_the_set_up_env_file_exists(tmp_path):
    in_use = InUse(["x_owner", "x_escrow_login"], ["holdfast-operator", "holdfast-escrow"], has_schema=True)
    assert "ALTER ROLE" not in refusal_of_secrets(tmp_path, in_use)
    (tmp_path / "set-up.env").write_text(
        "HOLDFAST_ENCRYPTION_KEY=a\nHOLDFAST_DATABASE_URL=b\nHOLDFAST_BROKER_URL=c\n"
    )
    assert "`ALTER ROLE` or `rabbitmqctl change_password`" in refusal_of_secrets(tmp_path, in_use)


def test_lost_seller_page_key_is_not_silently_replaced(tmp_path):
    def complete():
        files = SecretFiles(tmp_path)
        addresses = Addresses("postgresql://db.invalid/x", "amqps://mq.invalid/", "https://bank.invalid")
        add_missing_secrets(files, [SET_UP], addresses, InUse((), (), has_schema=False), None)
        return files

    first = complete()
    for name in first.added:
        first.write(name)
    assert complete().added == {}
    first.path("sellers").unlink()
    with pytest.raises(CommandFailed, match=r"lacks the signing key that belongs to.*restart `approvals`"):
        complete()
