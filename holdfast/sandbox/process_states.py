"""The process states recorded by an installation's supervisor."""

from holdfast.launcher.supervisor import Folders, ProcessState
from infra.files import read_json_object

API_PROCESS = "api"
BANK_PROCESS = "bank"
CONSOLE_PROCESS = "console"
SELLERS_PROCESS = "sellers"
# Registers accounts beside the connector to real banks.
ACCOUNTS_PROCESS = "bank-accounts"
_WITHOUT_METRICS = frozenset({BANK_PROCESS, ACCOUNTS_PROCESS})


def process_states(folders: Folders) -> dict[str, tuple[ProcessState, int]]:
    """Return the state and the crashes in a row of each supervised process."""
    processes = read_json_object(folders.state).get("processes")
    states: dict[str, tuple[ProcessState, int]] = {}
    for name, facts in processes.items() if isinstance(processes, dict) else ():
        match facts:
            case {"state": str(state), "crashes_in_a_row": int(crashes)}:
                states[name] = (ProcessState(state), crashes)
    return states


def metrics_ports(folders: Folders) -> dict[str, int]:
    """Return each supervised process's health and metrics port; the bank's processes have none."""
    processes = read_json_object(folders.state).get("processes")
    ports = {}
    for name, facts in processes.items() if isinstance(processes, dict) else ():
        match facts:
            case {"metrics_port": int(port)} if name.partition(".")[0] not in _WITHOUT_METRICS:
                ports[name] = port
    return ports
