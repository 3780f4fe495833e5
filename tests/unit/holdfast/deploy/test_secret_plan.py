"""An interrupted `holdfast init` continues with the secrets that it has written."""

from holdfast.deploy.processes import SET_UP
from holdfast.deploy.secret_files import SecretFiles
from holdfast.deploy.secret_plan import Addresses, InUse, add_missing_secrets
from holdfast.launcher.catalogue import PROCESSES

_PROCESSES = [SET_UP, *PROCESSES.values()]


def plan_secrets(folder):
    files = SecretFiles(folder)
    addresses = Addresses("postgresql://127.0.0.1/holdfast", "amqp://127.0.0.1/holdfast", "http://127.0.0.1")
    add_missing_secrets(files, _PROCESSES, addresses, InUse((), (), has_schema=False), "hausbank")
    return files


def test_resumed_init_gives_all_processes_the_same_connector_password(tmp_path):
    plan_secrets(tmp_path).write(SET_UP.name)

    files = plan_secrets(tmp_path)

    urls = {files.get(process.name, "bank_url") for process in _PROCESSES if process.has_bank_url}
    assert urls == {files.get(SET_UP.name, "bank_url")}
