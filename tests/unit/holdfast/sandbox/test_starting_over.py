"""A shell that has sourced `.local/env` can start a new installation after `make clean`."""

import json
import shutil
import subprocess
import sys

import pytest

from holdfast.sandbox.demo.stage import Stage
from holdfast.sandbox.installation import Installation
from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.given_servers import remove_sandbox_variables

OWN_SERVERS = {
    "HOLDFAST_BROKER_URL": "amqp://ada@127.0.0.1:5672/mine",
    "HOLDFAST_DATABASE_URL": "postgresql://ada@127.0.0.1:5432/mine",
    "HOLDFAST_BANK_URL": "http://127.0.0.1:8000",
}
SOURCE_AND_PRINT = '. "$0" && "$1" -c "import json, os; print(json.dumps(dict(os.environ)))"'


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "local"


def shell_after_clean(folder, variables=None, env_file="env"):
    """Write an installation's files, source one, delete them all, and return the shell's environment."""
    installation = Installation(folder, caller=variables or {})
    choose_ports(folder / "postgres/ports.json", ["server"])
    choose_ports(folder / "rabbitmq/ports.json", ["amqp", "management"])
    installation._choose_ports()
    installation._write_env_files()
    command = ["/bin/sh", "-c", SOURCE_AND_PRINT, folder / env_file, sys.executable]
    shell = json.loads(subprocess.check_output(command, env={}))
    shutil.rmtree(folder)
    return shell


@pytest.mark.parametrize("env_file", ["env", "second-env", "owner-env"])
def test_up_after_clean_starts_private_servers(folder, env_file):
    shell = shell_after_clean(folder, env_file=env_file)
    installation = Installation(folder, caller=shell)
    assert installation._services.postgres is not None
    assert installation._services.rabbitmq is not None
    assert installation.bank_url != shell["HOLDFAST_BANK_URL"]


@pytest.mark.parametrize("name", ["HOLDFAST_ENCRYPTION_KEY", "HOLDFAST_PASSWORD_PEPPERS"])
def test_up_after_clean_uses_the_same_secrets_as_a_new_shell(folder, name):
    shell = shell_after_clean(folder)
    in_old_shell = Installation(folder, caller=shell).environment()
    in_new_shell = Installation(folder, caller={}).environment()
    assert in_old_shell[name] == in_new_shell[name]


def test_up_after_clean_writes_the_bank_profile_again(folder):
    shell = shell_after_clean(folder, {"HOLDFAST_BANK": "by-hand"})
    Installation(folder, caller=shell).environment()
    assert (folder / "bank/by-hand.toml").is_file()


def test_own_urls_given_before_clean_are_kept(folder):
    shell = shell_after_clean(folder, OWN_SERVERS)
    environment = Installation(folder, caller=shell).environment()
    assert OWN_SERVERS.items() <= environment.items()


@pytest.mark.parametrize("name", ["HOLDFAST_ENCRYPTION_KEY", "HOLDFAST_PASSWORD_PEPPERS"])
def test_own_database_keeps_its_secrets_after_clean(folder, name):
    shell = shell_after_clean(folder, OWN_SERVERS)
    environment = Installation(folder, caller=shell).environment()
    assert environment[name] == shell[name]


def test_own_urls_set_after_clean_are_used(folder):
    shell = shell_after_clean(folder)
    environment = Installation(folder, caller=shell | OWN_SERVERS).environment()
    assert OWN_SERVERS.items() <= environment.items()


def test_remembered_day_length_can_be_given_again_after_clean(folder):
    short_days = {"HOLDFAST_PROTECTION_DAY_SECONDS": "3"}
    (folder / "postgres").mkdir(parents=True)
    (folder / "postgres/day.json").write_text('{"seconds": "3"}')
    shell = shell_after_clean(folder)
    environment = Installation(folder, caller=shell | short_days).environment()
    assert short_days.items() <= environment.items()


def test_demo_after_clean_starts_private_servers(folder):
    shell = shell_after_clean(folder)
    assert Stage(shell).given == {}


def test_test_run_after_clean_starts_private_servers(folder):
    shell = shell_after_clean(folder)
    remove_sandbox_variables(shell, folder)
    assert "HOLDFAST_DATABASE_URL" not in shell
    assert "HOLDFAST_BROKER_URL" not in shell
