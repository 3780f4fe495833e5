"""Root's shell on an empty machine, into which a reader types the commands of the pages for one machine."""

import re
import shutil
import subprocess
import sys
from collections import deque
from contextlib import contextmanager

from tests.integration.holdfast.deploy.install_page import PAGES
from tests.manual.machine import CHECKOUT, ROOT, Machine

# What a reader would put in, and the stand-ins for the network.
_OURS = {
    "REPOSITORY_URL": "/repository",
    "storage.example.com:/holdfast /mnt/backup nfs4 _netdev,nofail": "/storage /mnt/backup none bind",
    "'admin off'": "'admin off' local_certs skip_install_trust",
    "https://heartbeat.example.com/holdfast": "http://127.0.0.1:8099/",
    # With the short day, an order would expire within minutes.
    "--protection-days 3": "--protection-days 3 --unpaid-days 0",
}
_PREPARE = """
echo 127.0.0.1 localhost $HOSTNAME {escrow,payouts}.example.com > /etc/hosts
: > /etc/resolv.conf
ln -s /var/lib/caddy/.local/share/caddy/pki/authorities/local/root.crt ca.pem
touch /run/variables
systemd-run --unit=heartbeat python3 -m http.server --bind 127.0.0.1 --directory /media 8099
"""


def read_commands(page, heading=""):
    """Return the commands of a page, or of one of its main sections, as they are printed."""
    text = (PAGES / page).read_text(encoding="utf-8")
    if heading:
        text = text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    blocks = "".join(re.findall(r"```console\n(.*?)```", text, re.DOTALL))
    return [command.strip() for command in re.split(r"(?m)^\$ ", blocks)[1:]]


def make_repository(folder):
    """
    Commit the working tree, without production's refusal of a short day.

    A test cannot wait three days, and the audit finds backdated orders. All other production checks stay.
    """
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=CHECKOUT, text=True).splitlines():
        if (CHECKOUT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(CHECKOUT / name, folder / name)
    settings = folder / "infra" / "settings.py"
    before, after = settings.read_text().split("if self.protection_day_seconds != DAY_SECONDS:")
    settings.write_text(f"{before}if False:{after}")
    commit = (
        "git init -q && git add -A && git -c user.name=test -c user.email=test@example.com commit -qm test"
    )
    subprocess.run(["sh", "-c", commit], cwd=folder, check=True)


class RootShell:
    """Keeps exported variables between commands, and types each command of a page once, in order."""

    def __init__(self, machine):
        self.machine, self.values, self.left = machine, dict(_OURS), deque()

    def open_page(self, commands):
        assert not self.left, f"never typed: {self.left}"
        self.left = deque(commands)

    def type(self, command, given="", exit_code=0):
        for theirs, ours in self.values.items():
            command = command.replace(theirs, ours)
        done = self.machine.attempt(
            f"exec 2>&1; . /run/variables; trap 'export -p > /run/variables' EXIT\n{command}", given.encode()
        )
        printed = done.stdout.decode()
        sys.stdout.write(f"$ {command}\n{printed[-1500:]}")
        assert done.returncode == exit_code, f"{command}\n{printed}\n{self.machine.read_log()}"
        if command.startswith("apt-get"):
            # The packages are preloaded, so do what their installation does.
            self.machine.run("systemctl enable --now postgresql rabbitmq-server caddy")
        if proposal := re.search(r"proposal approve \d+", printed):
            self.values["proposal approve N"] = proposal[0]
        return printed

    def type_up_to(self, words):
        """Type the commands before the next one that has these words."""
        while words not in self.left[0]:
            self.type(self.left.popleft())

    def type_through(self, words, **options):
        """Type that one too, and return what it prints."""
        self.type_up_to(words)
        return self.type(self.left.popleft(), **options)


@contextmanager
def empty_machine(folder, repository, storage):
    """Boot a machine that shares only the two folders with others."""
    assert (ROOT / "wheels" / "production.lock").exists(), f"run tools/test_machine.sh {ROOT}"
    folder.mkdir()
    machine = Machine(folder, [f"--bind-ro={repository}:/repository", f"--bind={storage}:/storage"])
    try:
        machine.boot()
        machine.run(_PREPARE)
        yield RootShell(machine)
    finally:
        machine.power_off()
