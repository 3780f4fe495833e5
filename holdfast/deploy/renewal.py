"""
`python -m holdfast.deploy.renewal PROCESS:CERTIFICATE:KEY …`: restart units whose certificate was renewed.

systemd copies a credential when its unit starts, so the process itself never sees the new files.
"""

import subprocess
import sys
from pathlib import Path

from infra.server_certificate import load_certificate


def restart_if_renewed(process: str, certificate: Path, key: Path) -> None:
    """
    Restart each running copy of a process that has another certificate.

    Raises:
        OSError: the new files are unusable, so the copies keep the old ones.
    """
    running = _systemctl("list-units", "--plain", "--no-legend", "--state=running", f"holdfast-{process}@*")
    for line in running.splitlines():
        unit = line.split()[0]
        if Path("/run/credentials", unit, "tls.crt").read_bytes() != certificate.read_bytes():
            load_certificate(certificate, key)
            _systemctl("try-restart", unit)
            sys.stdout.write(f"restarted {unit} with {certificate}\n")


def _systemctl(*arguments: str) -> str:
    return subprocess.check_output(["systemctl", *arguments], text=True)  # noqa: S603, S607 - fixed by the unit


def main(servers: list[str]) -> int:
    exit_code = 0
    for server in servers:
        process, certificate, key = server.split(":")
        try:
            restart_if_renewed(process, Path(certificate), Path(key))
        except (OSError, subprocess.CalledProcessError) as error:
            sys.stderr.write(f"{process} was not restarted: {error}\n")
            exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
