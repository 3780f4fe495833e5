"""Operators come and go on a running machine, as its page says: `make test-one-machine`."""

import pytest

from tests.manual.root_shell import (
    check_protocol_and_updates,
    empty_machine,
    go_live,
    make_repository,
    read_commands,
)

pytestmark = pytest.mark.timeout(1800)

_CLEOS_PASSWORD = "cleos-own-pass-phrase"
_AS_THE_OWNER = "set -a; . /etc/holdfast/settings.env; . /etc/holdfast/set-up.env"
# The console connects like this.
_SLEEP_WITH_BENS_PASSWORD = (
    "psql postgresql://ben:bens-own-pass-phrase@127.0.0.1/holdfast -c 'SELECT pg_sleep(3600)'"
)


def test_a_third_operator_approves_and_a_removed_one_keeps_no_access(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    make_repository(repository)
    storage.mkdir()
    with empty_machine(tmp_path / "machine", repository, storage) as shell:
        key = go_live(shell)
        check_protocol_and_updates(shell)
        add_cleo(shell)
        remove_ben(shell, key)
        check_remaining_operators(shell)


def add_cleo(shell):
    shell.open_page(read_commands("one-machine.md", "Add an operator"))
    shell.type_through(r"\password", given=f"{_CLEOS_PASSWORD}\n" * 2)
    shell.type_the_rest()
    shell.machine.run(f"psql postgresql://cleo:{_CLEOS_PASSWORD}@127.0.0.1/holdfast -c 'SELECT 1'")


def remove_ben(shell, key):
    machine = shell.machine
    machine.run("systemd-run --unit=bens-shell as-operator ben sleep 3600")
    machine.run(f"systemd-run --unit=bens-console {_SLEEP_WITH_BENS_PASSWORD}")
    machine.wait_for("pgrep -u ben -x sleep && pgrep -f 'ben holdfast 127.0.0.1.* SELEC[T]'")
    machine.run("systemctl start holdfast-backup-files; systemctl start holdfast-backup-files")
    assert list_archived_keys(machine, key) == ["ada", "ben", "cleo"]

    shell.open_page(read_commands("one-machine.md", "Remove an operator"))
    shell.type_the_rest()

    machine.wait_for("! systemctl is-active bens-shell bens-console")
    assert "Permission denied" in shell.type("as-operator ben true", exit_code=255)
    assert "authentication failed" in shell.type(_SLEEP_WITH_BENS_PASSWORD, exit_code=2)
    assert list_archived_keys(machine, key) == ["ada", "cleo"]


def list_archived_keys(machine, key):
    unpack = 'age -d -i - "$(ls /storage/secrets/* | tail -1)" | tar -t etc/holdfast/operator-keys'
    _folder, *paths = machine.run(unpack, key.encode()).split()
    return [path.rpartition("/")[2] for path in paths]


def check_remaining_operators(shell):
    shell.type("as-operator ada holdfast seller limits acme --per-day '3000.00 EUR' --why growth")
    shell.type("as-operator cleo holdfast proposal approve N")
    shell.type(f". /etc/profile.d/holdfast.sh; ({_AS_THE_OWNER}; holdfast doctor; holdfast audit --full)")
