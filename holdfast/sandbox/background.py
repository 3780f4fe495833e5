"""The background process of `holdfast up`: supervises the processes and guards the servers' disk."""

import os
import sys
import threading
from pathlib import Path

from holdfast.launcher.supervisor import METRICS_PORT_VARIABLE, Folders, Plan, Supervisor, log
from holdfast.sandbox.full_disk import guard_servers
from holdfast.sandbox.ports import choose_ports


def main() -> None:
    """Run with the arguments RUN_FOLDER and LOG_FOLDER."""
    folders = Folders(run=Path(sys.argv[1]), log=Path(sys.argv[2]))

    def metrics_port(instance: str) -> int | None:
        # Each process gets its own port, unless the caller set one for all (0 for none).
        if METRICS_PORT_VARIABLE in os.environ:
            return None
        return choose_ports(folders.instance_port(instance), ["metrics"])["metrics"]

    ended = threading.Event()
    threading.Thread(target=guard_servers, args=(folders.run.parent, ended, log)).start()
    try:
        Supervisor(folders, Plan.load(folders.plan), metrics_port).run()
    finally:
        ended.set()


if __name__ == "__main__":
    main()
