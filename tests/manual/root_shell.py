"""Root's shell on an empty machine, into which a reader types the commands of the pages for one machine."""

import re
import shlex
import shutil
import subprocess
import sys
from collections import deque
from contextlib import contextmanager
from datetime import date

from tests.integration.holdfast.deploy.install_page import read_page
from tests.manual.machine import CHECKOUT, Machine

SCRIPT = "/opt/holdfast/source/one-machine/holdfast-machine"
# The script refuses the example's domain and account. Caddy is its own authority for names in .local.
DOMAIN = "market.local"
IBAN = "DE02370501980001802057"
HEARTBEAT_URL = "http://127.0.0.1:8099/heartbeat?machine=1&status=up"
PASSWORDS = "adas-own-pass-phrase\n" * 2 + "bens-own-pass-phrase\n" * 2
_EXAMPLE_IBAN = "DE02120300000000202051"
_EXAMPLE_HOLDER = "Lantern Marketplace GmbH"
_EXAMPLE_BIC = "BYLADEM1001"
_OUR_ACCOUNT = {_EXAMPLE_IBAN: IBAN, _EXAMPLE_HOLDER: "Acme Market GmbH", _EXAMPLE_BIC: "COLSDE33XXX"}
# Has each operator's key pair, as their own computer would.
SSH_KEYS = "/root/ssh-keys"
_COMMIT_OF_0_10 = "949f66c3"
COMMIT_OF_0_12 = "e79a9680"
COMMIT_OF_0_13 = "9018cf13"
# The page's commission.
FEE_BPS = 1000
# A test that runs a shop gives `RootShell.values` another replacement for this.
WEBHOOK_URL = "https://acme.example.com/webhooks/holdfast"
_FETCH = "holdfast-fetch@acme-stripe"

_EDIT_SETTINGS = f"""sed -i -e '/^DOMAIN=/c DOMAIN={DOMAIN}' \\
    -e '/^HEARTBEAT_URL=/c HEARTBEAT_URL={HEARTBEAT_URL}' \\
    -e '/^ALERT_WEBHOOK_URL=/c ALERT_WEBHOOK_URL=http://127.0.0.1:8099/alerts' /etc/holdfast/machine.conf"""
PROFILE = "/var/lib/holdfast-bank/profile.toml"
_SUBSTITUTIONS = "; ".join(f"s/{theirs}/{ours}/" for theirs, ours in _OUR_ACCOUNT.items())
# The tests' bank exports camt.053, also for a quiet day.
_OUR_FORMAT = "/^book_by = /s/camt.052/camt.053/; /^every_business_day = /d"
PUT_IN_THE_ACCOUNT = f"sed -i '{_SUBSTITUTIONS}; {_OUR_FORMAT}' {PROFILE}"
# Unless a test chooses otherwise, the bank has a client, which gets each payment at once.
USE_A_CLIENT = rf"""sed -i -e '/^by_hand = /d; /^write_at = /d' -e '/^\[payments\]/a every_seconds = 2' \
    -e '/^\[statements\]/a every_business_day = false' {PROFILE}"""
_EDIT_PROFILE = f"{PUT_IN_THE_ACCOUNT} && {USE_A_CLIENT}"
_SHORTEN_THE_DAYS = r"""
mkdir -p /etc/holdfast
printf 'HOLDFAST_PROTECTION_DAY_SECONDS=5\nHOLDFAST_COOLING_OFF_SECONDS=86400\n' > /etc/holdfast/settings.env
"""
# What a reader would put in, and the stand-ins for the network.
_OURS = {
    _EXAMPLE_IBAN: IBAN,
    f"--holder '{_EXAMPLE_HOLDER}'": f"--holder '{_OUR_ACCOUNT[_EXAMPLE_HOLDER]}'",
    f"--bic {_EXAMPLE_BIC}": f"--bic {_OUR_ACCOUNT[_EXAMPLE_BIC]}",
    "'ADAS_SSH_KEY'": f'"$(cat {SSH_KEYS}/ada.pub)"',
    "'BENS_SSH_KEY'": f'"$(cat {SSH_KEYS}/ben.pub)"',
    "'CLEOS_SSH_KEY'": f'"$(cat {SSH_KEYS}/cleo.pub)"',
    "REPOSITORY_URL": "--quiet /repository",
    "git nfs-common nano": "git nfs-common",
    "storage.example.com:/holdfast /mnt/backup nfs4 _netdev,nofail": "/storage /mnt/backup none bind",
    "nano /etc/holdfast/machine.conf": _EDIT_SETTINGS,
    f"nano {PROFILE}": _EDIT_PROFILE,
    "SHOP_PUBLIC_KEY": '"$(/opt/holdfast/venv/bin/python -m holdfast_client keygen --bearer acme)"',
    "--api-url https://escrow.example.com": f"--api-url https://escrow.{DOMAIN}",
    "--page-url https://payouts.example.com": f"--page-url https://payouts.{DOMAIN}",
    WEBHOOK_URL: "http://127.0.0.1:8099/webhooks/holdfast",
    "nano /etc/holdfast/fetch-acme-stripe.key": "echo rk_live_1 > /etc/holdfast/fetch-acme-stripe.key",
    "--format stripe --since": "--format stripe --url http://127.0.0.1:8099 --since",
    # With the short day, an order would expire within minutes.
    "--period-starts delivery": "--period-starts delivery --unpaid-days 0",
}
_OURS_FOR_0_10 = {
    "git clone": "git clone --branch previous",
    "--protection-days 3": "--protection-days 3 --unpaid-days 0",
    "DOMAIN=example.com": f"DOMAIN={DOMAIN}",
    "https://heartbeat.example.com/holdfast": "http://127.0.0.1:8099/heartbeat",
}
# The heartbeat service, the receiver of alerts and of the shop's webhooks, and a Stripe account without
# payouts. Read them with `journalctl -u heartbeat`.
_RECEIVER = """
from http.server import BaseHTTPRequestHandler, HTTPServer

class Receiver(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        if self.path.startswith("/v1/payouts"):
            self.wfile.write(b'{"object": "list", "data": [], "has_more": false}')

    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])).decode(), flush=True)
        self.do_GET()

HTTPServer(("127.0.0.1", 8099), Receiver).serve_forever()
"""
_PREPARE = rf"""
echo 127.0.0.1 localhost $HOSTNAME {{escrow,payouts}}.{DOMAIN} > /etc/hosts
: > /etc/resolv.conf
rm /usr/local/bin/python3.15
authority=/var/lib/caddy/.local/share/caddy/pki/authorities/local
mkdir -p $authority
openssl ecparam -name prime256v1 -genkey -noout -out $authority/root.key
openssl req -x509 -key $authority/root.key -subj /CN=ca -days 90 \
    -addext keyUsage=critical,keyCertSign -out ca.pem
cp ca.pem $authority/root.crt
chown -R caddy: /var/lib/caddy
cat ca.pem >> /etc/ssl/certs/ca-certificates.crt
cat > /usr/local/lib/receiver.py
printf '[Service]\nExecStart=python3 /usr/local/lib/receiver.py\n[Install]\nWantedBy=multi-user.target\n' \
    > /etc/systemd/system/heartbeat.service
systemctl enable --now heartbeat ssh
mkdir {SSH_KEYS}
for name in ada ben cleo; do ssh-keygen -q -t ed25519 -N '' -f {SSH_KEYS}/$name; done
"""
# As the manual of 0.13.0 says, whose script installs no Python.
_INSTALL_PYTHON_3_14 = """
micromamba create --quiet --yes --prefix /opt/python-3.14 --channel conda-forge python=3.14
ln -sf /etc/ssl/certs/ca-certificates.crt /opt/python-3.14/ssl/cert.pem
ln -s /opt/python-3.14/bin/python3.14 /usr/local/bin/
"""
# as-operator NAME COMMAND...: logs in with that operator's key, and runs the command.
_AS_OPERATOR = f"""#!/bin/bash
name=$1
shift
command=${{*@Q}}
exec ssh -i {SSH_KEYS}/$name -o BatchMode=yes -o StrictHostKeyChecking=no -o LogLevel=ERROR \\
    $name@127.0.0.1 "bash -lc ${{command@Q}}"
"""
# A machine that is not in English has such a cluster.
_USE_A_GERMAN_LOCALE = """
echo de_DE.UTF-8 UTF-8 >> /etc/locale.gen
locale-gen
pg_dropcluster 15 main
pg_createcluster --locale de_DE.UTF-8 --lc-messages C 15 main
"""


def read_commands(page, heading=""):
    """Return the commands of a page, or of one of its main sections."""
    commands = _find_commands(read_page(page, heading))
    if page == "restore.md":
        # A restored machine admits the old one's SSH keys, whose private halves it lacks.
        return [re.sub(r"^as-operator ", "sudo -iu ", command) for command in commands]
    return commands


def _find_commands(text):
    blocks = "".join(re.findall(r"```console\n(.*?)```", text, re.DOTALL))
    return [_log_in_if_marked(command.strip()) for command in re.split(r"(?m)^\$ ", blocks)[1:]]


def _log_in_if_marked(command):
    """A command that ends with an operator's name is typed in that operator's own SSH session."""
    marked = re.fullmatch(r"(.*?) +# (Ada|Ben|Cleo)", command, re.DOTALL)
    return f"as-operator {marked[2].lower()} {marked[1]}" if marked else command


def _read_going_live():
    """Return the commands of the page for one machine, up to its sections for a machine that runs."""
    going_live, _running = read_page("one-machine.md").split("\n## Run the machine\n")
    return _find_commands(going_live)


def read_set_up():
    """Return the page's commands, without the bookings that need a statement, which `World` types."""
    commands = _read_going_live()
    for phrase in ("book funding", "shop deposit"):
        start = _find_booking(commands, phrase)
        del commands[start : start + 3]
    return commands


def read_terms():
    """Return the options of the page's `shop create` that are not its key or an address."""
    [command] = [command for command in read_set_up() if "shop create" in command]
    options = re.findall(r"(--[\w-]+) (\S+)", command)
    return [f"{name}={value}" for name, value in options if not name.endswith(("-url", "--ed25519"))]


def read_booking(phrase):
    """Return the page's commands that list a bank entry, propose to book it, and approve that."""
    commands = _read_going_live()
    start = _find_booking(commands, phrase)
    return commands[start : start + 3]


def _find_booking(commands, phrase):
    [proposal] = [number for number, command in enumerate(commands) if phrase in command]
    return proposal - 1


def _git(folder, *arguments):
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    # A collection in the background would delete objects while a machine clones them.
    return subprocess.check_output(
        ["git", *identity, "-c", "gc.auto=0", *arguments], cwd=folder, text=True
    ).strip()


def _commit_with_short_days(folder):
    """A test cannot wait three days, and the audit finds backdated orders. Other production checks stay."""
    settings = folder / "infra" / "settings.py"
    before, after = settings.read_text().split("if self.protection_day_seconds != DAY_SECONDS:")
    settings.write_text(f"{before}if False:{after}")
    _git(folder, "add", "--all")
    _git(folder, "commit", "--quiet", "--message=test")
    return _git(folder, "rev-parse", "--short=8", "HEAD")


def _commit_release(folder, commit):
    """Commit the files of a release; return the new commit."""
    _git(folder, "rm", "--quiet", "--ignore-unmatch", "-r", ".")
    release = subprocess.check_output(["git", "archive", commit], cwd=CHECKOUT)
    subprocess.run(["tar", "--extract"], input=release, cwd=folder, check=True)
    return _commit_with_short_days(folder)


def make_repository(folder, previous_commit=_COMMIT_OF_0_10):
    """
    Commit releases 0.10.1, 0.12.0 and 0.13.0, and the working tree on top of them as `main`.

    The branch `previous` is at one of these releases. Return the commit that stands for each release's own.
    """
    folder.mkdir(parents=True, exist_ok=True)
    _git(folder, "init", "--quiet", "--initial-branch=main")
    released_commits = (_COMMIT_OF_0_10, COMMIT_OF_0_12, COMMIT_OF_0_13)
    commits = {commit: _commit_release(folder, commit) for commit in released_commits}
    _git(folder, "branch", "previous", commits[previous_commit])
    _git(folder, "rm", "--quiet", "-r", ".")
    for name in _git(CHECKOUT, "ls-files", "--cached", "--others", "--exclude-standard").splitlines():
        if (CHECKOUT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(CHECKOUT / name, folder / name)
    releases = folder / "one-machine" / "releases.txt"
    for released, committed in commits.items():
        releases.write_text(releases.read_text().replace(released, committed))
    # Only check_one_machine_restores.py waits for the whole watch of the storage.
    watch = folder / "one-machine" / "storage-watch.sh"
    watch.write_text(watch.read_text().replace("watch_seconds=90", "watch_seconds=1"))
    _commit_with_short_days(folder)
    return {released: _git(folder, "rev-parse", committed) for released, committed in commits.items()}


class RootShell:
    """Keeps exported variables between commands, and types each command of a page once, in order."""

    def __init__(self, machine):
        self.machine = machine
        self.values = dict(_OURS)
        self.left = deque()
        # The first day of the bank's list that a restore asks for.
        self.list_start = None

    def open_page(self, commands):
        assert not self.left, f"never typed: {self.left}"
        self.left = deque(commands)

    def fill_in(self, command):
        for theirs, ours in self.values.items():
            command = command.replace(theirs, ours)
        return command

    def type(self, command, given="", exit_code=0):
        command = self.fill_in(command)
        session = "exec 2>&1; touch /run/variables; . /run/variables; trap 'export -p > /run/variables' EXIT"
        done = self.machine.attempt(f"{session}\n{command}", given.encode())
        printed = done.stdout.decode()
        sys.stdout.write(f"$ {command}\n{printed[-3000:]}")
        assert done.returncode == exit_code, f"{command}\n{printed}\n{self.machine.read_log()}"
        if command.startswith("apt-get") and "postgresql" in command:
            # The packages are preloaded, so do what their installation does.
            self.machine.run("systemctl enable --now postgresql rabbitmq-server caddy")
        if proposal := re.search(r"proposal approve \d+", printed):
            self.values["proposal approve N"] = proposal[0]
        if bank_key := re.search(r"bank key add hausbank --ed25519 (\S+)", printed):
            self.values["BANK_PUBLIC_KEY"] = bank_key[1]
        if since := re.search(r"events replay --shop acme (--since \S+)", printed):
            self.values["--since SINCE"] = since[1]
        if list_start := re.search(r"has received since (\S+) 00:00 UTC", printed):
            self.list_start = date.fromisoformat(list_start[1])
        return printed

    def type_up_to(self, phrase):
        """Type the commands before the next one that contains `phrase`."""
        while phrase not in self.left[0]:
            self.type(self.left.popleft())

    def type_through(self, phrase, **options):
        """Type the commands through the next one that contains `phrase`, and return that one's output."""
        self.type_up_to(phrase)
        return self.type(self.left.popleft(), **options)

    def type_the_rest(self):
        while self.left:
            self.type(self.left.popleft())

    def kill(self, command, when, given=""):
        """Kill the command and its children once the shell condition holds. Its output is in /run/output."""
        printed = self.machine.run(
            f"""
            cat > /run/input
            : > /run/output
            setsid bash -c {shlex.quote(command)} < /run/input > /run/output 2>&1 &
            until {when}; do
                kill -0 $! || {{ cat /run/output; exit 1; }}
                sleep 0.05
            done
            kill -KILL -- -$!
            cat /run/output
            """,
            given.encode(),
        )
        sys.stdout.write(f"killed when {when}:\n{printed[-1500:]}")
        return printed


@contextmanager
def empty_machine(folder, repository, storage, *, debian=13):
    """Boot a machine that shares only the two folders with others."""
    folder.mkdir()
    options = [f"--bind-ro={repository}:/repository", f"--bind={storage}:/storage"]
    machine = Machine(folder, options, debian=debian)
    try:
        machine.boot()
        machine.run(_PREPARE, _RECEIVER.encode())
        machine.run("install /dev/stdin /usr/local/bin/as-operator", _AS_OPERATOR.encode())
        yield RootShell(machine)
    finally:
        machine.power_off()


def find_backup_key(printed):
    return re.findall(r"AGE-SECRET-KEY-\w+", printed)[-1]


def prepare_to_install(shell):
    """Type the page for one machine up to the script."""
    shell.open_page(read_set_up())
    shell.type_up_to("holdfast-machine install")
    shell.machine.run(_SHORTEN_THE_DAYS)


def go_live(shell):
    """Type that page, except the bookings of the buffer and the deposit; return the backup key."""
    prepare_to_install(shell)
    printed = shell.type_through("holdfast-machine install", given=f"stored\n{PASSWORDS}")
    shell.type_the_rest()
    shell.type(". /etc/profile.d/holdfast.sh")
    return find_backup_key(printed)


def go_through(shell, commit):
    """Upgrade to an earlier release with its own script, and finalize."""
    shell.machine.run(f"test -e /opt/python-3.14 || {{ {_INSTALL_PYTHON_3_14} }}")
    shell.values[COMMIT_OF_0_13] = commit
    shell.open_page(read_commands("upgrade.md", "One machine before 0.13.0"))
    shell.type_the_rest()


def read_pythons(shell):
    """Return the interpreters that Holdfast's processes run."""
    pids = "systemctl show -P MainPID 'holdfast-*@*.service' --state=running"
    return set(shell.machine.run(f"for pid in $({pids}); do readlink /proc/$pid/exe; done").split())


def check_fetching(shell):
    """The timer of Stripe's reports runs, and its service gets as far as Stripe."""
    count_requests = "journalctl --sync; journalctl -u heartbeat | { grep -c 'GET /v1/payouts' || true; }"
    requests_before = int(shell.machine.run(count_requests))
    shell.machine.run(f"systemctl is-active {_FETCH}.timer; systemctl start {_FETCH}")
    shell.machine.wait_for(f'test "$({count_requests})" -gt {requests_before}')


def check_protocol_and_updates(shell):
    """Caddy returns after a crash and offers only HTTP/1.1. Debian installs its updates without rebooting."""
    machine = shell.machine
    crashed = machine.run("systemctl show -P MainPID caddy").strip()
    machine.run("systemctl kill --signal=KILL caddy")
    machine.wait_for(f"test ! -e /proc/{crashed} && curl -fsS https://escrow.{DOMAIN}/v1/keys")
    ask_for_http_2 = f"curl -fsS --http2 -o /dev/null -w '%{{http_version}}' https://escrow.{DOMAIN}/v1/keys"
    assert machine.run(ask_for_http_2) == "1.1"
    assert machine.run("ss -Hlun 'sport = :443'") == ""
    settings = machine.run("apt-config dump")
    assert 'APT::Periodic::Unattended-Upgrade "1";' in settings
    assert 'Unattended-Upgrade::Automatic-Reboot "false";' in settings
    machine.run("systemctl is-active apt-daily-upgrade.timer; command -v unattended-upgrade")


def check_alertmanager_is_restricted(machine):
    """An operator can look at Prometheus, but can neither silence alerts nor read the receivers' URLs."""
    read_receivers = "curl -fsS http://127.0.0.1:9093/api/v2/status"
    machine.wait_for(f"{read_receivers} && runuser -u ada -- curl -fsS http://127.0.0.1:9090/-/ready")
    refused = machine.attempt(f"runuser -u ada -- {read_receivers}")
    assert b"Failed to connect" in refused.stderr, refused


def go_live_as_0_10(shell):
    """The same with the page and the programs of 0.10.1, whose clone is on the branch `previous`."""
    page = _git(CHECKOUT, "show", f"{_COMMIT_OF_0_10}:docs/operate/one-machine.md")
    shell.values |= _OURS_FOR_0_10
    shell.machine.run(_USE_A_GERMAN_LOCALE)
    shell.open_page(_find_commands(page.partition("\n## 7. ")[0]))
    shell.type_up_to("bank profile check")
    shell.machine.run(_EDIT_PROFILE + _SHORTEN_THE_DAYS)
    shell.type_through("holdfast init", given=PASSWORDS)
    key = find_backup_key(shell.type_through("age-keygen"))
    shell.type_the_rest()
    shell.values = dict(_OURS)
    return key


def restore(shell, key):
    """Type the restore's page through the script, and leave the rest open; return what the script prints."""
    shell.open_page(read_commands("restore.md", "Restore on an empty machine"))
    return shell.type_through("holdfast-machine restore", given=f"{key}\n")
