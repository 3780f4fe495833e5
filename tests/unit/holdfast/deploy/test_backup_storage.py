"""Which machine may write to the backup's storage, and what can be read there."""

import os
import shutil
import subprocess

import pytest

from tests.workflow_support.backup_script import Script

pytestmark = pytest.mark.system

ACCOUNT = b"DE89370400440532013000"
ROLLED_BACK = "Delete it, and run `holdfast-machine restore` on an empty one"


@pytest.fixture
def script(tmp_path):
    script = Script(tmp_path)
    script.switch_on()
    (tmp_path / "file").write_bytes(ACCOUNT)
    return script


def list_writes(script):
    file = script.folder / "file"
    return {"wal": ["count-wal"], "connector": ["kept", file, "A.xml"], "jobs": ["database"]}


def find_readable(script):
    return {name for name, content in script.read_storage().items() if ACCOUNT in content}


def restore(script, name):
    folder = shutil.copytree(script.storage / name, script.folder / "restored" / name)
    script.run("decrypt", folder)
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_file_is_copied_only_to_mounted_storage_this_machine_owns(script):
    file = script.folder / "file"
    before = script.read_storage()
    unmounted = script.call(f"unset -f mountpoint; locked connector copy_kept {file} A.upload")
    assert "nothing is mounted" in unmounted.stderr
    assert script.read_storage() == before
    for content in ("first", "second"):
        file.write_text(content)
        script.run("kept", file, "A.upload")
    (script.storage / "owner").write_text("a successor")
    file.write_text("third")
    refused = script.attempt("kept", file, "A.upload")
    assert refused.returncode == 1
    assert "does not own" in refused.stderr
    assert restore(script, "kept") == {"A.upload": b"second"}
    assert list((script.storage / "partial").iterdir()) == []


@pytest.mark.parametrize("writer", ["wal", "connector", "jobs"])
def test_machine_that_was_rolled_back_over_any_write_changes_nothing(script, writer):
    writes = list_writes(script)
    script.take_snapshot()
    script.run(*writes[writer])
    script.roll_back()
    before = script.read_storage()
    for arguments in [*writes.values(), ["files"], ["is-owner"], ["take-over"], writes[writer]]:
        refused = script.attempt(*arguments)
        assert refused.returncode == 1
        assert ROLLED_BACK in refused.stderr
    assert script.read_storage() == before


def test_machine_goes_on_after_a_crash_between_the_two_counts(script):
    script.run("database")
    [count] = (script.storage / "counts/jobs").iterdir()
    counted = count.read_text()
    script.run("database")
    count.write_text(counted)
    script.take_snapshot()
    script.run("database")
    script.roll_back()
    assert ROLLED_BACK in script.attempt("is-owner").stderr


def test_concurrent_writes_are_all_counted(script):
    writes = [*list_writes(script).values()] * 4
    processes = [subprocess.Popen([script.path, *arguments]) for arguments in writes]
    assert [process.wait() for process in processes] == [0] * len(writes)
    assert [count.read_text() for count in script.storage.glob("counts/*/*")] == ["4\n"] * 3


def test_take_over_resets_the_counts_for_the_successor_only(script):
    script.take_snapshot()
    script.run("database")
    [old_count] = (script.storage / "counts/jobs").iterdir()
    shutil.rmtree(script.state)
    script.run("take-over")
    # The old machine had passed its check before the take-over.
    old_count.write_text("2\n")
    script.run("database")
    script.roll_back()
    assert ROLLED_BACK in script.attempt("take-over").stderr


def test_owner_file_fails_the_check_of_a_release_without_counts(script):
    assert (script.storage / "owner").read_bytes() != (script.state / "owner").read_bytes()


def test_payment_files_and_statements_are_encrypted_and_restore(script):
    statements = {"1.xml": ACCOUNT, ".verified/a b.xml": ACCOUNT * 10_000, "empty": b""}
    (script.done / ".verified").mkdir()
    for name, content in statements.items():
        (script.done / name).write_bytes(content)
        os.utime(script.done / name, (1_000_000, 1_000_000))
    script.run("kept", script.folder / "file", "A.xml")
    script.run("files")
    assert find_readable(script) == set()
    assert restore(script, "kept") == {"A.xml": ACCOUNT}
    assert restore(script, "done") == statements
    assert (script.folder / "restored/done/1.xml").stat().st_mtime == 1_000_000
    assert (script.done / "1.xml").read_bytes() == ACCOUNT


def test_statement_is_copied_again_only_if_it_has_changed(script):
    for name in ("same.xml", "changed.xml"):
        (script.done / name).write_text("first")
        os.utime(script.done / name, (1_000_000, 1_000_000))
    script.run("copy-statements")
    before = script.read_storage()
    (script.done / "changed.xml").write_text("second")
    script.run("copy-statements")
    assert script.read_storage()["done/same.xml"] == before["done/same.xml"]
    assert restore(script, "done")["changed.xml"] == b"second"


def test_plain_files_of_an_earlier_release_are_encrypted_once(script):
    for name in ("kept/A.xml", "done/only here.sta", "partial/.partial-1"):
        (script.storage / name).write_bytes(ACCOUNT)
    (script.storage / "kept/A.upload").write_text("{}")
    script.run("kept", script.folder / "file", "B.xml")
    expected = {"A.xml": ACCOUNT, "B.xml": ACCOUNT, "A.upload": b"{}"}
    assert restore(script, "kept") == expected, "a storage with both forms restores"
    shutil.rmtree(script.folder / "restored")
    script.run("encrypt-plain-copies")
    script.run("encrypt-plain-copies")
    assert find_readable(script) == set()
    assert (script.storage / "kept/A.upload").read_text() == "{}"
    assert restore(script, "kept") == expected
    assert restore(script, "done") == {"only here.sta": ACCOUNT}


def test_file_key_is_used_only_once_the_storage_has_it(script):
    shutil.rmtree(script.storage)
    script.storage.mkdir()
    script.run("take-over")
    assert script.call("age() { false; }; locked jobs archive_secrets").returncode != 0
    assert "lacks the file key" in script.attempt("kept", script.folder / "file", "A.xml").stderr
    assert list((script.storage / "kept").iterdir()) == []
    script.run("files")
    script.run("kept", script.folder / "file", "A.xml")


def test_new_backup_key_opens_older_payment_files(script):
    script.run("kept", script.folder / "file", "A.xml")
    script.replace_backup_key()
    script.run("files")
    shutil.rmtree(script.folder / "etc")
    newest = max((script.storage / "secrets").iterdir())
    unpacked = script.call(f"cd {script.folder}; age --decrypt -i backup.key {newest} | tar --extract")
    assert unpacked.returncode == 0, unpacked.stderr
    assert restore(script, "kept") == {"A.xml": ACCOUNT}


@pytest.mark.parametrize("mistake", ["rm $file_key", "age-keygen > $file_key"])
def test_secrets_are_not_archived_without_the_right_file_key(script, mistake):
    archives = {name: content for name, content in script.read_storage().items() if "secrets/" in name}
    script.call(mistake)
    assert "The file key is lost" in script.attempt("files").stderr
    assert {
        name: content for name, content in script.read_storage().items() if "secrets/" in name
    } == archives


def test_failed_encryption_keeps_the_previous_copy(script):
    script.run("kept", script.folder / "file", "A.xml")
    assert script.attempt("kept", script.folder / "absent", "A.xml").returncode == 1
    assert restore(script, "kept") == {"A.xml": ACCOUNT}


def test_damaged_file_stops_the_decryption_and_is_named(script):
    script.run("kept", script.folder / "file", "A.xml")
    folder = shutil.copytree(script.storage / "kept", script.folder / "restored")
    damaged = (folder / "A.xml").read_bytes()[:-1]
    (folder / "A.xml").write_bytes(damaged)
    refused = script.attempt("decrypt", folder)
    assert refused.returncode == 1
    assert f"cannot decrypt {folder}/A.xml" in refused.stderr
    assert [path.read_bytes() for path in folder.iterdir()] == [damaged]


@pytest.mark.parametrize("folder", ["storage/kept", "storage", "."])
def test_storage_itself_is_never_decrypted(script, folder):
    script.run("kept", script.folder / "file", "A.xml")
    assert "overlaps the storage" in script.attempt("decrypt", script.folder / folder).stderr
    assert find_readable(script) == set()
