"""A Debian machine in systemd-nspawn with no network but its own, and PostgreSQL and RabbitMQ with TLS."""

import itertools
import os
import secrets
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.workflow_support.child_processes import wait_until

CHECKOUT = Path(__file__).parents[2]
# One for each version of Debian, made by tools/test_machine.sh. Each test writes to an overlay.
_ROOT = Path(os.environ.get("MACHINE_ROOT", CHECKOUT / ".local" / "machine")).absolute()
ROOTS = {12: _ROOT, 13: _ROOT.with_name(f"{_ROOT.name}-13")}
# On the machine's loopback device, for containers on it, which cannot use 127.0.0.1.
ADDRESS = "192.0.2.1"
TIMEOUT_SECONDS = 600
_REBOOTED = 133
_NUMBERS = itertools.count()
_VARIABLES = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME": "/root",
    "LANG": "C.UTF-8",
    "CURL_CA_BUNDLE": "/root/ca.pem",
    "PIP_NO_INDEX": "1",
    "PIP_FIND_LINKS": "/wheels",
}
_SERVERS = """
echo 127.0.0.1 localhost $HOSTNAME {{db,mq,escrow,payouts,console,acme}}.example.com > /etc/hosts
: > /etc/resolv.conf
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=ca -days 90 \\
    -addext keyUsage=critical,keyCertSign -keyout ca.key -out ca.pem
{issue}
install -m 600 -o postgres -t /etc/postgresql/15/main servers.crt servers.key
install -m 600 -o rabbitmq -t /etc/rabbitmq servers.crt servers.key
cat > /etc/postgresql/15/main/conf.d/tls.conf <<END
listen_addresses = '*'
max_connections = 200
ssl_cert_file = '/etc/postgresql/15/main/servers.crt'
ssl_key_file = '/etc/postgresql/15/main/servers.key'
END
printf 'local all postgres peer\\nhostssl all all all scram-sha-256\\n' > /etc/postgresql/15/main/pg_hba.conf
cat > /etc/rabbitmq/rabbitmq.conf <<END
default_user = admin
default_pass = {password}
max_message_size = 4194304
listeners.tcp = none
listeners.ssl.1 = 5671
ssl_options.certfile = /etc/rabbitmq/servers.crt
ssl_options.keyfile = /etc/rabbitmq/servers.key
management.ssl.port = 15671
management.ssl.certfile = /etc/rabbitmq/servers.crt
management.ssl.keyfile = /etc/rabbitmq/servers.key
END
echo '[rabbitmq_management,rabbitmq_prometheus].' > /etc/rabbitmq/enabled_plugins
systemctl enable --now postgresql rabbitmq-server
runuser -u postgres -- psql -c "CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD '{password}'"
"""


def issuing(name, *hosts, days=60):
    """Return the command that writes NAME.crt and NAME.key, signed by the machine's authority."""
    names = ",".join(f"IP:{host}" if host == ADDRESS else f"DNS:{host}" for host in hosts)
    return (
        f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN={hosts[0]}"
        f" -days {days} -CA /root/ca.pem -CAkey /root/ca.key -addext basicConstraints=CA:FALSE"
        f" -addext subjectAltName={names} -keyout {name}.key -out {name}.crt"
    )


def _find_own_cgroup():
    mounts = subprocess.check_output(["findmnt", "-nt", "cgroup2", "-o", "TARGET"], text=True)
    own = Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()
    return Path(mounts.splitlines()[0]) / own


class Machine:
    """The machine, and a root shell on it."""

    def __init__(self, folder, options, *, debian):
        self._root = ROOTS[debian]
        assert (self._root / "made-by").exists(), f"run tools/test_machine.sh {self._root} {debian}"
        self.password = secrets.token_hex(12)
        self._folder = folder
        self._options = options
        self._nspawn = self.init_pid = None
        self._name = f"holdfast-{os.getpid()}-{next(_NUMBERS)}"
        # Otherwise the units of two machines would share control groups, and stop each other's processes.
        self._cgroup = _find_own_cgroup() / self._name

    def boot(self):
        for name in ("changes", "work", "root"):
            (self._folder / name).mkdir(exist_ok=True)
        nspawn = [
            "systemd-nspawn",
            "--boot",
            "--directory=root",
            f"--machine={self._name}",
            "--private-network",
        ]
        nspawn += ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", *self._options]
        overlay = f"mount -t overlay -o lowerdir={self._root},upperdir=changes,workdir=work overlay root"
        self._remove_cgroup()
        self._cgroup.mkdir()
        joining = f"echo $$ > {self._cgroup}/cgroup.procs"
        console = self._folder / "console.log"
        with console.open("a") as output:
            self._nspawn = subprocess.Popen(
                ["unshare", "--mount", "sh", "-c", f"{joining} && {overlay} && exec {shlex.join(nspawn)}"],
                cwd=self._folder,
                env=os.environ | {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        wait_until(self._find_init, what="systemd starts", log=console.read_text)
        self.wait_for("test -S /run/systemd/private")
        self.run(f"ip address add {ADDRESS} dev lo; systemctl is-system-running --wait || true")

    def _find_init(self):
        assert self._nspawn.poll() is None, (self._folder / "console.log").read_text()
        found = subprocess.run(
            ["pgrep", "-P", str(self._nspawn.pid), "-x", "systemd"],
            capture_output=True,
            text=True,
            check=False,
        )
        self.init_pid = found.stdout.strip()
        return bool(self.init_pid)

    def reboot(self):
        self.attempt("systemctl reboot")
        assert self._nspawn.wait(TIMEOUT_SECONDS) == _REBOOTED
        self.boot()

    def pull_the_plug(self):
        """End all processes at once, so that none can flush or archive anything."""
        os.kill(int(self.init_pid), signal.SIGKILL)
        self._nspawn.wait(TIMEOUT_SECONDS)

    def take_snapshot(self, name):
        """Copy the disk, between a power cut and the next boot."""
        self.pull_the_plug()
        subprocess.run(["cp", "--archive", "changes", name], cwd=self._folder, check=True)
        self.boot()

    def roll_back_to(self, name):
        """Boot a snapshot of the stopped machine."""
        assert self._nspawn.poll() is not None, "the machine still runs"
        subprocess.run(["rm", "--recursive", "changes", "work"], cwd=self._folder, check=True)
        subprocess.run(["cp", "--archive", name, "changes"], cwd=self._folder, check=True)
        self.boot()

    def power_off(self):
        if self._nspawn is not None:
            self._nspawn.send_signal(signal.SIGTERM)
            self._nspawn.wait(TIMEOUT_SECONDS)
        self._remove_cgroup()

    def _remove_cgroup(self):
        for folder, _folders, _files in os.walk(self._cgroup, topdown=False):
            Path(folder).rmdir()

    def attempt(self, script, given=b""):
        assert self._nspawn.poll() is None, "the machine has stopped"
        entering = [
            "nsenter",
            f"--target={self.init_pid}",
            "--mount",
            "--uts",
            "--ipc",
            "--net",
            "--pid",
            "--root",
        ]
        variables = [f"{name}={value}" for name, value in _VARIABLES.items()]
        return subprocess.run(
            [*entering, "env", "-i", "-C", "/root", *variables, "bash", "-euo", "pipefail", "-c", script],
            input=given,
            capture_output=True,
            # Without a terminal, passwords are read from standard input.
            start_new_session=True,
            timeout=2 * TIMEOUT_SECONDS,
            check=False,
        )

    def run(self, script, given=b""):
        sys.stdout.write(f"$ {script.strip()[:200]}\n")
        done = self.attempt(script, given)
        assert done.returncode == 0, f"{script}\n{(done.stdout + done.stderr).decode()}\n{self.read_log()}"
        return done.stdout.decode()

    def wait_for(self, script):
        sys.stdout.write(f"waiting for: {script[:200]}\n")
        wait_until(
            lambda: self.attempt(script).returncode == 0,
            what=script,
            log=self.read_log,
            timeout_s=TIMEOUT_SECONDS,
            poll_seconds=1,
        )

    def read_log(self):
        return self.attempt("journalctl --lines=40 --no-pager").stdout.decode()

    def sql(self, statement):
        return self.run("runuser -u postgres -- psql -qAt -v ON_ERROR_STOP=1 holdfast", statement.encode())


@contextmanager
def running_machine(folder, *options):
    """Boot a new Debian 12, with further options of systemd-nspawn, and start its servers."""
    machine = Machine(folder, options, debian=12)
    try:
        machine.boot()
        issue = issuing("servers", "db.example.com", "mq.example.com", ADDRESS)
        machine.run(_SERVERS.format(issue=issue, password=machine.password))
        yield machine
    finally:
        machine.power_off()
