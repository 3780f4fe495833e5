"""With the shipped backup as its `copy_command`, a connector that was rolled back hands out no file again."""

import shutil

import pytest

from tests.integration.banks.iso20022.journal_backups import back_up, restore
from tests.workflow_support.backup_script import Script
from tests.workflow_support.takes import ask, downloads, payments_in, resolve, switch, take

pytestmark = pytest.mark.system


class Machine:
    """The connector's journal and folder, and the backup's state, which a snapshot keeps together."""

    def __init__(self, connector, folder):
        self._connector = connector
        self._kept_snapshot = folder / "kept-snapshot"
        self.script = Script(folder)
        self.script.switch_on()
        command = (str(self.script.path), "kept", "{path}", "{name}")
        connector.restart(folders=connector.profile.folders.model_copy(update={"copy_command": command}))

    def take_snapshot(self):
        self._journal = back_up(self._connector)
        shutil.copytree(self._connector.kept.folder, self._kept_snapshot)
        self.script.take_snapshot()

    def roll_back(self):
        shutil.rmtree(self._connector.kept.folder)
        shutil.copytree(self._kept_snapshot, self._connector.kept.folder)
        self.script.roll_back()
        restore(self._connector, self._journal)


@pytest.fixture
def machine(connector, tmp_path):
    yield Machine(connector, tmp_path / "machine")
    connector.execute("DELETE FROM connector.calendars")


def test_waiting_payout_is_not_uploaded_again(connector, machine):
    connector.pay("w-1", 20_000)
    machine.take_snapshot()
    connector.write()
    assert connector.paid() == ["w-1"]
    connector.out()[0].unlink()
    storage = machine.script.read_storage()

    machine.roll_back()
    with pytest.raises(OSError, match="this machine was rolled back"):
        connector.write()
    assert connector.paid() == []
    assert machine.script.read_storage() == storage


def test_waiting_resend_is_not_taken_again(connector, harness, machine):
    """The machine and the storage have the same payment files here."""
    switch(connector, by_hand=True)
    connector.pay("w-1", 20_000)
    [lost] = take(harness, connector)
    resolve(harness, lost.taken.file, "resend")
    connector.write()
    machine.take_snapshot()
    assert payments_in(take(harness, connector)) == ["w-1"]
    storage = machine.script.read_storage()

    machine.roll_back()
    sent = ask(harness)
    with pytest.raises(OSError, match="this machine was rolled back"):
        connector.write()
    assert downloads(harness, sent) == []
    assert machine.script.read_storage() == storage
