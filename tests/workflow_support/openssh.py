"""A private OpenSSH server on the loopback interface, which serves only SFTP and never runs as root."""

import os
import pwd
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import asyncssh

from banks.iso20022.profile import Sftp
from holdfast.sandbox.ports import LOOPBACK, choose_ports
from holdfast.sandbox.programs import unpack_root
from tests.workflow_support.child_processes import wait_until


@contextmanager
def openssh(key_file: Path, public_key: str, *, denied: str = ""):
    """Yield the server's folder and a profile's terms; `denied` lists the SFTP requests that it refuses."""
    program = shutil.which("sshd", path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin")
    assert program is not None, "sshd is missing: tools/setup.sh installs it"
    is_root = os.geteuid() == 0
    # sshd refuses `nobody`, which counts as locked.
    user = pwd.getpwnam("daemon") if is_root else pwd.getpwuid(os.geteuid())
    # Not under pytest's folder, which only its owner may enter.
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        host_key = asyncssh.generate_private_key("ssh-ed25519")
        port = choose_ports(folder / "ports.json", ["sftp"])["sftp"]
        settings = {
            "ListenAddress": f"{LOOPBACK}:{port}",
            "HostKey": folder / "host.key",
            "AuthorizedKeysFile": folder / "authorized",
            "AuthenticationMethods": "publickey",
            "StrictModes": "no",
            "PidFile": "none",
            "DisableForwarding": "yes",
            "Subsystem": "sftp internal-sftp",
            "ForceCommand": f"internal-sftp -d {folder}" + (f" -P {denied}" if denied else ""),
        }
        if not program.startswith("/usr/"):
            # From OpenSSH 9.8 on, an unpacked server must be told where its parts are.
            for part in ("session", "auth"):
                if (path := unpack_root() / f"usr/lib/openssh/sshd-{part}").exists():
                    settings[f"Sshd{part.title()}Path"] = path
        (folder / "config").write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
        (folder / "authorized").write_text(public_key)
        (folder / "host.key").touch(0o600)
        host_key.write_private_key(folder / "host.key")
        (folder / "in").mkdir()
        (folder / "out").mkdir()
        (log := folder / "log").touch()
        for path in (folder, *folder.iterdir()):
            os.chown(path, user.pw_uid, -1)
        account = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []} if is_root else {}
        with subprocess.Popen(
            [program, "-D", "-f", folder / "config", "-E", log], cwd="/", **account
        ) as server:
            try:
                wait_until(lambda: "Server listening" in log.read_text(), log=log.read_text)
                terms = {"host": LOOPBACK, "port": port, "user": user.pw_name, "every_seconds": 1}
                yield (
                    folder,
                    Sftp(**terms, host_key=host_key.export_public_key().decode().strip(), key_file=key_file),
                )
            finally:
                server.terminate()
