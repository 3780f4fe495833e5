"""
Earlier releases with unfinished work upgrade by docs/operate/upgrade.md: `make test-upgrade`.

The previous release's upgrade is also rolled back by that page, and repeated after more
trade. Older ones are stopped and finalized, with messages left in their queues. The pages' commands run in a
shell, where stand-ins record the calls of `systemctl`. A process then starts from the environment that its
unit names. A second test upgrades the previous release's local installation, and runs its manual's programs.

Needs the git history, the package index, `python3.14` for the old releases, and a Python outside the folders
that the units' sandbox hides. The file's name keeps it out of other runs. A protection day lasts seconds, so
that the old release's timers end during the check. That rules out the production checks; the one that an
upgrade can break, of each login's rights, is run separately.
"""

import functools
import itertools
import json
import os
import re
import shlex
import shutil
import sqlite3
import subprocess
import sys
import sysconfig
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatch
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from banks.iso20022.formats.pain001 import read_payment_file
from holdfast.deploy.verifiers import make_verifier
from holdfast.launcher.catalogue import PROCESSES
from holdfast.launcher.env_files import read_file
from holdfast.sandbox.installation import Installation
from holdfast.sandbox.ports import choose_ports
from infra.crypto.bearer_keys import generate_bearer_key
from infra.postgres.revisions import PREVIOUS_RELEASE
from schemas.inbound import INBOUND
from tests.integration.holdfast.deploy.install_page import PROFILE, commands_under
from tests.integration.holdfast.deploy.plain_servers import PlainServers
from tests.workflow.python_shop import python_blocks
from tests.workflow_support import iso_files, outsider
from tests.workflow_support.child_processes import CHECKOUT, Launcher, start_process, wait_until
from tests.workflow_support.http_api import HttpShop
from tests.workflow_support.iso_files import Entry
from tests.workflow_support.provider_reports import generic

# The commit and the lock file of each.
OLD_RELEASES = {
    "0.4.0": ("aa16b67c", "requirements-production.lock"),
    "0.12.0": ("e79a9680", "requirements/production.lock"),
    "0.13.0": ("9018cf13", "requirements/production.lock"),
}
OLD_PYTHON = "python3.14"
# The processes whose module has been renamed since.
OLD_MODULES = {"exporter": "workers.exporter.worker"}
DAY_SECONDS = 8
TODAY = datetime.now(UTC).date()
WEB = ("api", "sellers", "console", "webhooks", "exporter")
WORKERS = ("approvals", "payment", "bank-events", "escrow", "payout", "query", *WEB, "bank", "relay")
SCOPES = "--scope orders --scope sellers"
# With the terms that `shop add` gave until 0.12.0.
CREATE_SHOP = "shop create --terms-only --period-starts payment --no-accept-overpayments --unpaid-days 0"
RESUME_PAYOUTS = "payouts resume --shop acme --why done"
SHOP_IBAN = "NL91ABNA0417164300"
CHECK_LOGINS = """
import sys, sqlalchemy
from workers.runtime.process import must_have_own_login
for name, url in zip(sys.argv[1::2], sys.argv[2::2]):
    with sqlalchemy.create_engine(url.replace(":", "+psycopg:", 1)).connect() as connection:
        must_have_own_login(connection, name)
"""

STAND_INS = """
set -e
holdfast() { "$NEW/python" "$NEW/holdfast" "$@"; }
systemctl() { if [ "$1" = daemon-reload ]; then cp units/* loaded/; else echo "$@" >> calls; fi; }
"""

pytestmark = pytest.mark.timeout(1800)


def run(*command, cwd, env=None):
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


class Release:
    """A release's source and Python. Its own fork server spares each command the seconds of its imports."""

    def __init__(self, python, source):
        self.python = python
        self.source = source
        self.launcher = Launcher(python, source)


def pip_install(folder, *what):
    pip = (sys.executable, "-m", "pip", "--python=venv/bin/python", "install", "--no-user", "--no-compile")
    run(*pip, "--no-deps", *what, cwd=folder)


def install_project(folder, project):
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", cwd=project)
    pip_install(folder, *project.glob("dist/*.whl"))


@functools.cache
def install_old_release(parent, version):
    """Return a folder with a release's source, and its environment in `venv`."""
    folder = parent / f"old-{version}"
    folder.mkdir()
    commit, lock_file = OLD_RELEASES[version]
    run(OLD_PYTHON, "-m", "venv", "--without-pip", "venv", cwd=folder)
    run("git", "archive", f"--output={folder}/source.tar", commit, cwd=CHECKOUT)
    run("tar", "--extract", "--file=source.tar", cwd=folder)
    pip_install(folder, f"--requirement={lock_file}")
    install_project(folder, folder)
    return folder


def install_new_release(folder):
    """Make an environment that has the tests' own packages."""
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder)
    [packages] = folder.glob("lib/*/site-packages")
    (packages / "tests.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
    shutil.copy(Path(sys.executable).with_name("holdfast"), folder / "bin")
    return Release(folder / "bin/python", CHECKOUT)


class Site:
    """An installation with its operators and its bank's folders; `release` is the one in use."""

    def __init__(self, servers, folder, old, new, first_day):
        self.servers = servers
        self.folder = folder
        self.old = old
        self.new = new
        self.first_day = first_day
        self.release = old
        self.workers = {}
        self.releases = {}
        self._numbers = itertools.count()
        for name in ("etc", "logs", "units", "loaded"):
            (folder / name).mkdir()
        (folder / "etc/settings.env").write_text(
            f"HOLDFAST_PROTECTION_DAY_SECONDS={DAY_SECONDS}\nHOLDFAST_API_PORT={servers.ports['api']}\n"
            f"HOLDFAST_API_CHECK_URL=http://127.0.0.1:{servers.ports['api']}\n"
            "HOLDFAST_CONSOLE_PORT=0\nHOLDFAST_SELLERS_PORT=0\nHOLDFAST_SELLERS_URL=http://127.0.0.1\n"
        )
        (folder / "profile.toml").write_text(PROFILE)
        (folder / "acme.password").write_text(servers.password)
        (folder / "verifier").write_text(make_verifier(servers.password))

    def variables(self, *files):
        found = {}
        for name in ("settings", *files):
            found |= read_file(self.folder / "etc" / f"{name}.env")
        return found

    def spawn(self, command, variables):
        log = self.folder / "logs" / f"{next(self._numbers)}-{command[0]}.log"
        return start_process(command, variables, log, launcher=self.release.launcher)

    def holdfast(self, command, variables, exit_code=0):
        """Run a command, in which `./` is the site's folder, and return its output."""
        child = self.spawn(["holdfast", *shlex.split(command.replace("./", f"{self.folder}/"))], variables)
        assert child.wait(200) == exit_code, child.log.read_text()
        return child.log.read_text()

    def follow(self, *headings):
        """Type the commands under these headings into one shell, in the new release's environment."""
        script = "\n".join(command for heading in headings for command in commands_under(heading))
        for shown, own in {
            "postgresql://admin:PASSWORD@db.example.com:5432/holdfast": self.servers.database_url(),
            "https://admin:PASSWORD@mq.example.com:15671": self.servers.management_url,
            "/etc/holdfast": f"{self.folder}/etc",
            "/etc/systemd/system": "units",
            "holdfast init": "holdfast init --development",
        }.items():
            script = script.replace(shown, own)
        (calls := self.folder / "calls").write_text("")
        variables = {"PATH": os.environ["PATH"], "NEW": str(self.new.python.parent)}
        printed = run("bash", "-c", STAND_INS + script, cwd=self.folder, env=variables)
        print(f"--- {', '.join(headings)}\n{printed}")  # noqa: T201 - warnings are for the reader
        for call in calls.read_text().splitlines():
            match call.split():
                case ["restart", *units]:
                    self._restart(units)
                case _:
                    raise AssertionError(f"there is no stand-in for `{call}`")

    def _restart(self, units):
        names = [
            name
            for name in WORKERS
            if any(unit == "holdfast.target" or fnmatch(f"holdfast-{name}@1.service", unit) for unit in units)
        ]
        texts = [(self.folder / f"loaded/holdfast-{name}@.service").read_text() for name in names]
        [programs] = {
            re.search(r"(\S+)/holdfast worker ", text.partition("ExecStart=")[2])[1] for text in texts
        }
        self.release = {"/opt/holdfast/venv/bin": self.old, str(self.new.python.parent): self.new}[programs]
        self.stop(*(name for name in names if name in self.workers))
        self.start(*names)

    def runs_only(self, release):
        return {self.releases[name] for name in WORKERS} == {release}

    def init(self, options="", exit_code=0):
        administrators = {
            "HOLDFAST_DATABASE_URL": self.servers.database_url(),
            "HOLDFAST_BROKER_MANAGEMENT_URL": self.servers.management_url,
        }
        return self.holdfast(f"init --out ./etc --development {options}", administrators, exit_code)

    def as_owner(self, command, exit_code=0):
        management = f"{self.servers.management_url}?cacertfile={self.servers.ca.file}"
        variables = self.variables("set-up") | {"HOLDFAST_BROKER_MANAGEMENT_URL": management}
        return self.holdfast(command, variables, exit_code)

    def as_operator(self, name, command, *files, exit_code=0):
        variables = self.variables(*files) | {"HOLDFAST_DATABASE_URL": self.servers.database_url(name)}
        printed = self.holdfast(f"{command} --json", variables, exit_code)
        # The log also has the warnings of standard error.
        return printed if exit_code else json.loads(re.sub(r"(?m)^holdfast: warning: .*$", "", printed))

    def propose(self, command):
        """Propose as Ada, who has the encryption key for the files of proposals; return the number."""
        self.as_operator("ada", command, "approvals")
        return self.sql("SELECT max(proposal_id) FROM proposals WHERE state = 'proposed'")[0][0]

    def approve(self, proposal):
        self.as_operator("ben", f"proposal approve {proposal} --why checked")

    def import_shop_user(self):
        user = self.as_operator("ada", f"shop broker-user acme {SCOPES} --password-file ./acme.password")
        self.servers.rabbitmq.load(user)
        # Only the shop keeps its password.
        (self.folder / "acme.password").unlink()

    def refused_types(self):
        """Return the event types of the shop's scopes that the broker would refuse from it."""
        [rights] = self.servers.api("GET", "topic-permissions/holdfast/shop.acme")
        own = [name for name, model in INBOUND.items() if {"orders", "sellers"} & {*model.shop_scopes()}]
        return [name for name in own if not re.match(rights["write"], name)]

    def start(self, *names):
        for name in names:
            ready = self.folder / f"{name}.ready"
            ready.unlink(missing_ok=True)
            variables = {"HOLDFAST_METRICS_PORT": "0", "HOLDFAST_READY_FILE": str(ready)}
            module = PROCESSES[name].module
            if self.release is self.old:
                module = OLD_MODULES.get(name, module)
            self.workers[name] = self.spawn([module], self.variables(name) | variables)
            self.releases[name] = self.release
        for name in names:
            ready = self.folder / f"{name}.ready"
            worker = self.workers[name]
            wait_until(ready.exists, what=f"{name} is ready", log=worker.log.read_text)

    def stop(self, *names):
        for name in names:
            worker = self.workers.pop(name)
            assert worker.terminate() == 0, worker.log.read_text()

    def check_logins(self):
        """Fail if production would refuse to start a worker, because its login has too many rights."""
        checked = sorted({*WORKERS} - {"approvals", "bank", *WEB})
        logins = [part for name in checked for part in (name, self.variables(name)["HOLDFAST_DATABASE_URL"])]
        run(self.release.python, "-c", CHECK_LOGINS, *logins, cwd=self.release.source)

    def sql(self, statement):
        return self.servers.sql(statement, "holdfast")

    def wait_for(self, statement, rows):
        wait_until(
            lambda: self.sql(statement) == rows,
            what=f"{statement} gives {rows}",
            log=lambda: str(self.sql(statement)),
            poll_seconds=0.2,
            backs_off=True,
        )

    def deliver(self, name, content):
        (self.folder / name).write_bytes(content)
        (self.folder / name).rename(self.folder / "in" / name)

    def wait_for_payments(self, count):
        """Return the payments of all pain.001 files, once there are so many."""

        def payments():
            return [
                payment
                for path in self.folder.glob("out/*.xml")
                for payment in read_payment_file(path).payments
            ]

        wait_until(lambda: len(payments()) >= count, what=f"{count} payments", log=lambda: str(payments()))
        return payments()

    def order_state(self, api_key, order_id):
        api = HttpShop(f"http://127.0.0.1:{self.servers.ports['api']}", api_key)
        return api.get("order", order_id=order_id).raise_for_status().json()["data"]["state"]

    def filled_queues(self):
        names = [queue["name"] for queue in self.servers.api("GET", "queues/holdfast")]
        user = self.variables("set-up")["HOLDFAST_BROKER_URL"].removeprefix("amqps://").partition("@")[0]
        with closing(outsider.Amqp(self.servers.rabbitmq.url_of(*user.split(":")))) as broker:
            return {name for name in names if broker.channel.queue_declare(name, passive=True).message_count}


def statement(number, opening, entries, **options):
    """Return one of three daily statements, of which the third is today's; amounts are whole euros."""
    day = TODAY - timedelta(days=3 - number)
    booked = [
        Entry(f"{amount}.00", text=[text], day=day)
        if amount > 0
        else Entry(f"{-amount}.00", "DBIT", text, code="PMNT/ICDT/ESCT", day=day)
        for text, amount in entries.items()
    ]
    balances = f"{opening}.00", f"{opening + sum(entries.values())}.00"
    return iso_files.statement(booked, *balances, day=day, sequence=number, **options)


def report(number, *lines):
    """Return a provider's settlement of lines with kind, order, gross amount and fee."""
    rows = (
        f"cards,payout-{number},{kind}-{order},{kind},pay-{order},{gross}.00,{fee}.00,{gross - fee}.00,EUR"
        for kind, order, gross, fee in lines
    )
    return generic(*rows).encode()


# All amounts are euros, and the shop's fee is a tenth. Seller s-1 is paid by transfer, and s-2 by card.
FIRST_DAY = {"ACME1": 500, "ACME2": 300, "ACME3": 80, "ACME4": 120, "no order": 15, "payout-1": 100 - 2}
SECOND_DAY = {"ACME5": 60, "ACME6": 70, "ACME7": 10, "ACME8": 40, "ACME9": 90}
SECOND_DAY |= {"payout-2": 200 - 4 - 30, "payout-3": 50 - 1}
BOOKED_REPORT = report(1, ("payment", 11, 100, 2))
PENDING_REPORT = report(2, ("payment", 12, 200, 4), ("chargeback", 11, -30, 0))
UNREAD_REPORT = report(3, ("payment", 13, 50, 1))

# Only for the previous release. Cart 21 has 60 of seller a-21 and 40 of b-21, and so on. Each has a
# chargeback that names no seller: 21 and 22 before the upgrade, 23 and 24 after it. 21 and 23 are released.
CARTS = (21, 22, 23, 24)
CARTS_PAID = report(4, ("payment", 21, 100, 0), ("payment", 23, 100, 0))
OLD_LOSSES = report(5, ("payment", 22, 100, 0), ("chargeback", 21, -40, 0), ("chargeback", 22, -40, 0))
NEW_LOSSES = report(6, ("payment", 24, 100, 0), ("chargeback", 23, -20, 0), ("chargeback", 24, -30, 0))
CARTS_CREDITS = {"payout-4": 200, "payout-5": 100 - 40 - 40, "payout-6": 100 - 20 - 30}


def sell(shop, number, euros, days=3, splits=None):
    by_card = {"provider": "cards", "provider_reference": f"pay-{number}"} if number > 10 else {}
    order = {"order_id": f"o-{number}", "bank_reference": f"ACME{number}", "protection_days": days}
    splits = splits or {"s-2" if by_card else "s-1": euros * 100}
    shop.send_event("order.paid", outsider.order_data(currency="EUR", splits=splits, **order, **by_card))


def withdraw(shop, withdrawal_id, euros):
    wanted = {"withdrawal_id": withdrawal_id, "seller_id": "s-1", "amount": euros * 100, "currency": "EUR"}
    event_id, data = shop.seals(wanted | {"destination_id": "d-1"}, password=outsider.PASSWORD)
    shop.send_event("withdrawal.requested", data, event_id=event_id)


def dispute(shop, number):
    shop.send_event(
        "dispute.opened", {"dispute_id": f"x-{number}", "order_id": f"o-{number}", "reason": "late"}
    )


def report_lost_dispute(shop, number, euros, seller=None):
    notice = {"provider": "cards", "provider_reference": f"pay-{number}", "case_id": f"dp-{number}"}
    notice |= {"kind": "dispute", "outcome": "lost", "occurred_at": outsider.now()}
    shares = {"shares": [{"seller_id": seller, "amount": euros * 100}]} if seller else {}
    shop.send_event("notice.reported", notice | {"amount": euros * 100, "currency": "EUR"} | shares)


def refunds(euros):
    return [{"seller_id": "s-1", "amount": euros * 100}]


def set_up(site, version):
    """Install by the old release's page, and return the shop."""
    servers = site.servers
    key = outsider.Ed25519Key()
    servers.reset()
    servers.sql("CREATE DATABASE holdfast OWNER admin")
    printed = site.init(
        f"--ca-file {servers.ca.file} --broker-url {servers.broker_url} --bank-profile ./profile.toml"
        f" --bank-url http://127.0.0.1:{servers.ports['bank']}"
        " --operator ada=./verifier --operator ben=./verifier"
    )
    site.holdfast("deploy write ./deploy", {})
    for units in ("units", "loaded"):
        shutil.copytree(site.folder / "deploy/systemd", site.folder / units, dirs_exist_ok=True)
    site.start(*WORKERS)
    create_shop = CREATE_SHOP if version == PREVIOUS_RELEASE else "shop add"
    for command in (
        f"bank key add hausbank --ed25519 {printed.partition('--ed25519')[2].split()[0]}",
        f"bank account add hausbank {iso_files.OURS} --currency EUR --purpose clients",
        f"{create_shop} acme --protection-days 3 --fee-bps 1000 --reference-prefix ACME",
        f"shop key add acme {SCOPES} --ed25519 {key.public}",
        "provider add cards --shop acme --format generic",
    ):
        site.approve(site.propose(command))
    site.import_shop_user()
    keys = site.as_operator("ada", "keys public")["keys"]
    return outsider.Shop(servers.rabbitmq.url_of("shop.acme", servers.password), "acme", key, keys)


def add_api_key(site):
    key = generate_bearer_key("acme")
    site.approve(site.propose(f"shop api-key add acme {SCOPES} --ed25519 {b64encode(key.public).decode()}"))
    return key.reveal()


def leave_proposals_and_payments(site, shop):
    """Leave a payout in a file, a booked and a pending settlement, and three proposals; return those."""
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted")
    for number, euros in ((1, 500), (11, 100), (12, 200), (13, 50)):
        sell(shop, number, euros)
    site.deliver("1.xml", statement(1, 0, site.first_day))
    site.deliver("cards_1.csv", BOOKED_REPORT)
    site.as_operator("ada", "seller limits acme s-1 --currency EUR --per-withdrawal 15000 --why risk")
    account = {"type": "iban", "iban": SHOP_IBAN, "holder_name": "Acme"}
    (site.folder / "account.json").write_text(json.dumps(account))
    proposals = [site.propose("shop destination add acme main --file ./account.json --why fees")]
    shop.wait_for_events(lambda event: event.type == "hold.released", 2)
    site.deliver("cards_2.csv", PENDING_REPORT)
    withdraw(shop, "w-1", 100)
    withdraw(shop, "w-2", 200)
    [(stray,)] = site.sql("SELECT statement_line FROM bank_credits WHERE amount_minor = 1500")
    proposals.append(site.propose(f"suspense return hausbank {stray} --why unknown"))
    shop.wait_for_event("withdrawal.pending", withdrawal_id="w-2")
    proposals.append(site.propose("withdrawal approve acme w-2 --why known"))
    site.wait_for_payments(1)
    site.wait_for(
        "SELECT settlement_id, counted_at IS NOT NULL FROM settlements ORDER BY 1",
        [("payout-1", True), ("payout-2", False)],
    )
    return proposals


def wait_for_cart(site, number, **cents):
    """Wait until a cart's sellers have exactly these balances, such as `held_a=60_00`."""
    site.wait_for(
        f"""
        SELECT account || '_' || left(seller_id, 1), sum(credit_minor - debit_minor) FROM entries
        WHERE seller_id LIKE '_-{number}' AND account IN ('available', 'held', 'receivable')
        GROUP BY 1 HAVING sum(credit_minor - debit_minor) <> 0 ORDER BY 1
        """,
        sorted(cents.items()),
    )


def entries_of_cart(site, number):
    return site.sql(f"SELECT * FROM entries WHERE seller_id LIKE '_-{number}' ORDER BY entries")


def leave_shared_losses(site, shop):
    """Have the old release share a released cart's loss, and a held cart's, which stays frozen."""
    for number in CARTS:
        sell(shop, number, 100, splits={f"a-{number}": 60_00, f"b-{number}": 40_00})
        shop.wait_for_event("order.held", order_id=f"o-{number}")
    report_lost_dispute(shop, 22, 40)
    shop.wait_for_event("hold.frozen", order_id="o-22")
    site.deliver("cards_4.csv", CARTS_PAID)
    for number in (21, 23):
        wait_for_cart(site, number, available_a=54_00, available_b=36_00)
    site.deliver("cards_5.csv", OLD_LOSSES)
    wait_for_cart(site, 21, available_a=32_40, available_b=21_60)
    wait_for_cart(site, 22, held_a=36_00, held_b=24_00)


def end_waiting_losses(site, shop):
    """Have two more losses wait, and end each wait by the changelog's steps."""
    site.deliver("cards_6.csv", NEW_LOSSES)
    for number, euros in ((23, 20), (24, 30)):
        shop.wait_for_event("loss.unassigned", order_id=f"o-{number}", amount=euros * 100)
    listed = {loss["order"]: loss["amount"] for loss in site.as_operator("ada", "loss list")}
    # The old release listed its released cart, and asked for the seller of the held one by a freeze.
    assert listed == {"o-21": 40_00, "o-23": 20_00, "o-24": 30_00}
    wait_for_cart(site, 22, held_a=36_00, held_b=24_00)
    wait_for_cart(site, 23, available_a=54_00, available_b=36_00)
    wait_for_cart(site, 24, held_a=60_00, held_b=40_00)

    report_lost_dispute(shop, 22, 40, seller="b-22")
    report_lost_dispute(shop, 24, 30, seller="a-24")
    for order in ("o-21", "o-23"):
        site.as_operator("ada", f"loss dismiss acme {order} --why 'the whole parcel was lost'")
    wait_for_cart(site, 22, available_a=54_00)
    wait_for_cart(site, 23, available_a=43_20, available_b=28_80)
    wait_for_cart(site, 24, available_a=27_00, available_b=36_00)
    assert site.as_operator("ada", "loss list") == []


def leave_payment_in_connector(site, shop):
    """Leave a payout that the connector has accepted, but has not written into a file."""
    site.stop("bank")
    (site.folder / "profile.toml").write_text(PROFILE.replace("every_seconds = 1", "every_seconds = 3600"))
    site.start("bank")
    withdraw(shop, "w-4", 30)
    shop.wait_for_event("payout.submitted", withdrawal_id="w-4")
    site.stop("bank")
    assert len(site.wait_for_payments(1)) == 1
    (site.folder / "profile.toml").write_text(PROFILE)


def leave_messages_and_files(site, shop):
    """Stop some workers, so that funded holds, events, a command and files wait for them."""
    site.stop("payout")
    for number, euros in ((2, 300), (3, 80), (4, 120)):
        sell(shop, number, euros, days=7)
        shop.wait_for_event("order.held", order_id=f"o-{number}")
    site.stop("payment")
    sell(shop, 5, 60)
    dispute(shop, 5)
    site.wait_for("SELECT type FROM pending_events", [("dispute.opened",)])
    site.stop("escrow")
    shop.send_event("refund.requested", {"refund_id": "r-2", "order_id": "o-2", "refunds": refunds(40)})
    dispute(shop, 4)
    withdraw(shop, "w-3", 50)
    site.deliver("2.xml", statement(2, sum(site.first_day.values()), SECOND_DAY))
    site.deliver("cards_3.csv", UNREAD_REPORT)
    filled = site.filled_queues()
    assert filled >= {"payment.intake", "escrow.dispute", "payout.withdrawal", f"delay.{7 * DAY_SECONDS}000"}


def migrate(site, shop):
    """Follow the page's first two steps, while the shop keeps publishing."""
    site.release = site.new
    site.as_owner("bank profile check ./profile.toml")
    print(f"--- refused before the upgrade: {site.refused_types()}")  # noqa: T201 - for the reader
    site.follow("1. Migrate", "2. Check the broker users")
    assert site.refused_types() == []

    # An old worker can restart on the new schema. It leaves commands for the new `escrow`.
    site.release = site.old
    site.check_logins()
    sell(shop, 6, 70)
    site.start("payment")
    site.wait_for("SELECT count(*) FROM payments WHERE order_id IN ('o-5', 'o-6')", [(2,)])
    site.stop("payment")
    sell(shop, 7, 10)
    wait_until(lambda: {"payment.intake", "escrow.hold"} <= site.filled_queues(), what="waiting messages")

    site.release = site.new
    site.check_logins()
    site.as_owner("safeguarding")


def replace_workers(site):
    site.follow("3. Replace the workers")
    assert site.runs_only(site.new), "the units do not start the new release"


def trade(site, shop, between):
    """Take an order, call `between`, and then release that order and another, and pay a withdrawal."""
    shop.wait_for_event("payout.submitted", withdrawal_id="w-3")
    sell(shop, 8, 40, days=7)
    shop.wait_for_event("order.held", order_id="o-8")
    between()
    sell(shop, 9, 90)
    withdraw(shop, "w-5", 25)
    site.wait_for("SELECT state FROM holds WHERE order_id IN ('o-8', 'o-9')", [("released",)] * 2)
    shop.wait_for_event("payout.submitted", withdrawal_id="w-5")
    wait_until(
        lambda: 25_00 in [payment.amount_minor for payment in site.wait_for_payments(1)], what="w-5 in a file"
    )


def roll_back(site):
    site.follow("Roll back other installations")
    assert site.runs_only(site.old)
    site.check_logins()


def finalize(site):
    refusal = site.as_owner("migrate --finalize", exit_code=1).partition("cannot finalize")[2]
    assert re.findall(r"([\w-]+) \(revision ", refusal) == ["bank-events"], refusal
    site.stop("forgotten")
    site.follow("4. Finalize", "5. Check")
    assert_cannot_start(site, site.old, "run the newer release")


def assert_cannot_start(site, release, remedy):
    site.release = release
    refused = site.spawn([PROCESSES["query"].module], site.variables("query"))
    assert refused.wait(60) == 2
    assert remedy in refused.log.read_text()
    site.release = site.new


def propose_again(site, shop, closed):
    """Show that `migrate` has closed a proposal to resume payouts and left the pause, and end that."""
    assert "propose it again" in site.as_operator("ben", f"proposal approve {closed}", exit_code=1)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id="w-3")
    assert "maintenance" in str(site.as_operator("ada", "payouts status"))
    assert len(site.wait_for_payments(1)) == 1
    site.approve(site.propose(RESUME_PAYOUTS))


def upgrade_and_roll_back(site, shop):
    site.as_operator("ada", "payouts pause --shop acme --why maintenance")
    to_resume = site.propose(RESUME_PAYOUTS)
    migrate(site, shop)
    replace_workers(site)
    propose_again(site, shop, to_resume)
    trade(site, shop, between=lambda: roll_back(site))
    site.follow("Check the rollback")
    site.follow("1. Migrate", "2. Check the broker users")
    site.workers["forgotten"] = site.workers.pop("bank-events")
    replace_workers(site)
    finalize(site)


def stop_and_upgrade(site, shop):
    assert_cannot_start(site, site.new, "stop every process")
    assert "stop every process" in site.init(exit_code=1)
    site.stop(*site.workers)
    site.follow("4. Finalize")
    sell(shop, 6, 70)
    sell(shop, 7, 10)
    site.follow("1. Migrate", "2. Check the broker users")
    assert site.refused_types() == []
    site.check_logins()
    replace_workers(site)
    trade(site, shop, between=lambda: None)


def finish(site, shop, proposals):
    """Resolve the disputes, approve the proposals, deliver the old files again, and let the bank pay."""
    assert {proposal["proposal"] for proposal in site.as_operator("ben", "proposal list")} == set(proposals)
    site.as_operator("ada", f"proposal approve {proposals[-1]}", exit_code=1)
    for number, refunded in ((4, refunds(20)), (5, [])):
        shop.wait_for_event("hold.frozen", order_id=f"o-{number}")
        shop.send_event("dispute.resolved", {"dispute_id": f"x-{number}", "refunds": refunded})
    site.deliver("1-same-bytes.xml", statement(1, 0, site.first_day))
    site.deliver("1-new-download.xml", statement(1, 0, site.first_day, message_id="M-2"))
    site.deliver("cards_1-again.csv", BOOKED_REPORT.replace(b"\n", b"\r\n"))
    site.deliver("cards_2-again.csv", PENDING_REPORT.replace(b"\n", b"\r\n"))
    for proposal in proposals:
        site.approve(proposal)
    payments = site.wait_for_payments(8)
    debits = {payment.end_to_end_id: -payment.amount_minor // 100 for payment in payments}
    site.deliver("3.xml", statement(3, sum(site.first_day.values()) + sum(SECOND_DAY.values()), debits))
    for type_, count in (("payout.settled", 5), ("refund.settled", 2), ("hold.released", 12)):
        shop.wait_for_events(lambda event, type_=type_: event.type == type_, count)


@pytest.fixture
def site(version, tmp_path_factory):
    servers = PlainServers(tmp_path_factory.mktemp("servers"))
    # Unlike the usual temporary folders, the units' sandbox does not hide this one.
    with ThreadPoolExecutor() as pool, TemporaryDirectory(dir="/dev/shm") as environment:
        new = install_new_release(Path(environment))
        installing = pool.submit(install_old_release, tmp_path_factory.getbasetemp(), version)
        with servers.running():
            source = installing.result()
            old = Release(source / "venv/bin/python", source)
            first_day = FIRST_DAY | CARTS_CREDITS if version == PREVIOUS_RELEASE else FIRST_DAY
            made = Site(servers, tmp_path_factory.mktemp("site"), old, new, first_day)
            yield made
            for worker in made.workers.values():
                worker.kill()


WITHDRAWN = [100, 200, 50, 30, 25]
PAID_BACK = [40, 20, 15]


def assert_final_balances(site, has_carts):
    # In euros before the fee, which leaves a seller 90 cents of each.
    kept = {"s-1": 500 + (300 - 40) + 80 + (120 - 20) + 60 + 70 + 10 + 40 + 90, "s-2": (100 - 30) + 200 + 50}
    # The buyer owes a chargeback. It was clawed back from sellers and fee, or taken from the hold.
    clawed_back = 30
    from_holds = 0
    if has_carts:
        kept |= {"a-21": 36, "b-21": 24, "a-22": 60, "a-23": 48, "b-23": 32, "a-24": 30, "b-24": 40}
        clawed_back += 40 + 20
        from_holds += 40 + 30
    available = {seller: euros * 90 for seller, euros in kept.items()}
    available["s-1"] -= sum(WITHDRAWN) * 100
    cash = sum(site.first_day.values()) + sum(SECOND_DAY.values()) - sum(WITHDRAWN) - sum(PAID_BACK)
    balances = [
        *(("available", seller, cents) for seller, cents in sorted(available.items())),
        ("bank_cash", None, -cash * 100),
        ("fees", None, sum(kept.values()) * 10 - (2 + 4 + 1) * 100),
        ("incoming", None, -(clawed_back + from_holds) * 100),
        ("received", None, from_holds * 100),
        ("recovered", None, clawed_back * 100),
    ]
    site.wait_for(
        """
        SELECT account, CASE account WHEN 'available' THEN seller_id END, sum(credit_minor - debit_minor)
        FROM entries GROUP BY 1, 2 HAVING sum(credit_minor - debit_minor) <> 0 ORDER BY 1, 2
        """,
        [(account, seller, cents) for account, seller, cents in balances if cents],
    )


@pytest.mark.parametrize("version", OLD_RELEASES)
def test_unfinished_work_of_the_old_release_finishes_after_the_upgrade(site, version):
    is_previous = version == PREVIOUS_RELEASE
    with closing(set_up(site, version)) as shop:
        proposals = leave_proposals_and_payments(site, shop)
        if is_previous:
            leave_shared_losses(site, shop)
        shared_entries = entries_of_cart(site, 21) if is_previous else []
        leave_payment_in_connector(site, shop)
        leave_messages_and_files(site, shop)
        api_key = add_api_key(site)
        assert site.order_state(api_key, "o-1") == "released"
        if is_previous:
            upgrade_and_roll_back(site, shop)
            end_waiting_losses(site, shop)
        else:
            stop_and_upgrade(site, shop)
        finish(site, shop, proposals)
        assert_final_balances(site, has_carts=is_previous)
        assert site.order_state(api_key, "o-7") == "released"

    assert entries_of_cart(site, 21) == shared_entries
    assert sorted(
        (payment.payee_account, payment.amount_minor) for payment in site.wait_for_payments(8)
    ) == sorted(
        [("DE89370400440532013000", euros * 100) for euros in WITHDRAWN]
        + [(iso_files.BUYERS, euros * 100) for euros in PAID_BACK]
    )
    assert [*site.folder.glob("in/*"), *site.folder.glob("refused/*")] == []
    assert (site.folder / "kept/.read-by-0.13.json").exists()
    states = [settlement["state"] for settlement in site.as_operator("ada", "provider settlements")]
    assert states == ["booked"] * (6 if is_previous else 3)
    assert SHOP_IBAN[-4:] in str(site.as_operator("ada", "shop destination list acme"))
    for nothing in ("provider overcharges", "quarantine list", "proposal list"):
        assert site.as_operator("ada", nothing) == []
    for check in ("audit --full", "reconcile", "safeguarding", "topology verify", "doctor"):
        print(site.as_owner(check))  # noqa: T201 - warnings are for the reader
    for check in ("topology verify", "doctor"):
        site.as_operator("ada", check, "operators")
    site.stop(*WORKERS)


SELL_AND_DELIVER = """
from holdfast_client import Publisher
shop = Publisher.from_file("maple.holdfast.json")
order = {"order_id": "o-20", "buyer_id": "b-1", "amount": 10000, "currency": "EUR"}
order |= {"paid_at": "2026-11-23T08:00:00Z", "splits": [{"seller_id": "s-20", "amount": 10000}]}
shop.request("order.paid", order)
shop.request("order.delivered", {"order_id": "o-20"})
"""
PRINT_BALANCES = """
import json, os
from holdfast_client import Publisher
balances = Publisher.from_file(os.environ["SHOP_FILE"]).request("balance.requested", {}).data["balances"]
print(json.dumps({row["seller_id"]: [row["held"], row["available"], row["paid_out"]] for row in balances}))
"""
# Each seller's held, available and paid-out cents after the guide's pages.
GUIDES_BALANCES = {"s-3": [0, 250_00, 0], "s-4": [0, 60_00, 0], "s-5": [0, 0, 0]}


class Laptop:
    """A local installation. `holdfast` is the release that started it, and `python` has the old client."""

    def __init__(self, folder, old, leaving):
        self.folder = folder
        self.old = old
        self._leaving = leaving
        self._variables = {"PATH": os.environ["PATH"], "HOME": os.environ["HOME"], "no_proxy": "*"}
        self._port = choose_ports(folder / "ports.json", ["webhooks"])["webhooks"]
        # What `holdfast up` starts. In a checkout, that command would choose another folder.
        self.new_release = Installation(folder / ".holdfast", caller=self._variables)
        leaving.callback(self.new_release.down)

    def start_old_release(self):
        variables = self._variables | {"HOLDFAST_PROTECTION_DAY_SECONDS": "3"}
        run(self.old / "venv/bin/holdfast", "up", cwd=self.folder, env=variables)

    def commands_of(self, page):
        """Return the commands of an old page, with a free port for webhooks."""
        text = (self.old / page).read_text().replace("8000", str(self._port))
        return re.findall(r"(?m)^\$ (.*(?:\n {4}.*)*)", text)

    def save_programs(self):
        """Save the README's program, and the guide's receiver and session."""
        [first_payout] = python_blocks(self.old / "README.md")
        pages = [self.old / f"docs/shops/{page}.md" for page in ("integrate", "refunds", "errors", "cards")]
        receiver, *session = [block for page in pages for block in python_blocks(page)]
        (self.folder / "first_payout.py").write_text(first_payout)
        (self.folder / "receive.py").write_text(receiver.replace("8000", str(self._port)))
        (self.folder / "session.py").write_text("".join(session))

    def _shell(self, command, shop, env_file="env"):
        script = f"set -e; . .holdfast/{env_file}; export SHOP_FILE={shop}.holdfast.json; {command}"
        return "bash", "-c", script

    def type(self, command, shop="acme", env_file="env"):
        return run(*self._shell(command, shop, env_file), cwd=self.folder, env=self._variables)

    def python(self, arguments, shop):
        return self.type(f"timeout 300 {self.old}/venv/bin/python {arguments}", shop)

    def start(self, program, shop):
        """Start a program in the background, and return it with its log."""
        log = self.folder / f"{shop}-{program}.log"
        command = self._shell(f"exec {self.old}/venv/bin/python {program} > {log} 2>&1", shop)
        log.touch()
        process = self._leaving.enter_context(subprocess.Popen(command, cwd=self.folder, env=self._variables))
        self._leaving.callback(process.kill)
        return process, log

    def propose(self, command):
        return re.search(r'"proposal": (\d+)', self.type(f"holdfast {command} --json"))[1]

    def approve(self, proposal):
        self.type(f"holdfast proposal approve {proposal} --why checked", env_file="second-env")

    def balances(self, shop):
        return json.loads(self.python(f"-c {shlex.quote(PRINT_BALANCES)}", shop))

    def wait_for_balances(self, shop, expected):
        wait_until(
            lambda: self.balances(shop) == expected,
            what=f"{shop}'s sellers have {expected}",
            log=lambda: self.balances(shop),
            poll_seconds=2,
        )

    def shipments(self, shop):
        with closing(sqlite3.connect(self.folder / f"{shop}.shop.sqlite3")) as database:
            return {order_id for (order_id,) in database.execute("SELECT order_id FROM shipments")}


@pytest.fixture
def laptop(tmp_path, tmp_path_factory):
    old = install_old_release(tmp_path_factory.getbasetemp(), PREVIOUS_RELEASE)
    install_project(old, old / "clients/python")
    pip_install(old, "standardwebhooks")
    with ExitStack() as leaving:
        yield Laptop(tmp_path, old, leaving)


def test_programs_of_the_previous_manual_keep_working_after_a_local_upgrade(laptop):
    [create_acme, card_order, pay_by_card] = [
        command for command in laptop.commands_of("README.md") if "acme" in command
    ]
    [for_parcels, create_maple, test_webhook] = [
        command for command in laptop.commands_of("docs/shops/integrate.md") if command.startswith("holdfast")
    ]
    laptop.save_programs()
    laptop.start_old_release()
    laptop.type(f"{create_acme}; {create_maple}")
    laptop.start("receive.py", "maple")
    # The pause keeps the README's program waiting through the upgrade.
    laptop.type("holdfast releases pause --why maintenance")
    laptop.python(f"-c {shlex.quote(SELL_AND_DELIVER)}", "maple")
    laptop.type("holdfast sandbox pay maple o-20")
    to_refund = laptop.propose(
        "refund request maple operators~o-20~1 --order o-20 --part 's-20=30.00 EUR' --why torn"
    )
    laptop.type("holdfast shop suspend maple --why inquiry")
    first_payout, printed = laptop.start("first_payout.py", "acme")
    wait_until(lambda: "order.funded" in printed.read_text(), what="o-1 is paid", log=printed.read_text)

    laptop.new_release.up()
    assert first_payout.poll() is None, printed.read_text()
    laptop.type(
        "holdfast releases pause --shop maple --why suspended; holdfast shop resume maple --why cleared"
    )
    for whose in ("--shop maple", ""):
        laptop.approve(laptop.propose(f"releases resume {whose} --why done"))
    assert first_payout.wait(120) == 0, printed.read_text()
    assert printed.read_text().split()[-1] == "payout.settled"
    # This order was due before the README's, but the old release's proposal holds it.
    assert laptop.balances("maple") == {"s-20": [100_00, 0, 0]}
    laptop.approve(to_refund)

    assert json.loads(laptop.type(card_order))["type"] == "order.held"
    laptop.type(f"{pay_by_card}; {for_parcels}; {test_webhook}")
    laptop.start("receive.py", "acme")
    for shop in ("acme", "maple"):
        laptop.python("session.py", shop)
    laptop.wait_for_balances("acme", GUIDES_BALANCES | {"s-1": [0, 0, 12_50], "s-2": [0, 40_00, 0]})
    laptop.wait_for_balances("maple", GUIDES_BALANCES | {"s-20": [0, 70_00, 0]})
    for shop in ("acme", "maple"):
        assert laptop.shipments(shop) >= {"o-3", "o-4", "o-6", "o-8"}
    laptop.type("holdfast audit")
