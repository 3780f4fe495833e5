"""A proposal ends only the stop that its author saw."""

import re
from dataclasses import dataclass
from pathlib import Path
from runpy import run_path

import pytest

from holdfast.approvals import worker
from holdfast.office.payouts.pause_commands import PausePayouts
from infra.postgres.revisions import MIGRATIONS
from tests.integration.command_support.command_runs import a_public_key
from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.console.office import text_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.races import while_paused
from workers.payout.pauses.store import pause_all

WHY = ("--why", "ticket 1")
THEFT = ("--why", "a theft")


@dataclass(frozen=True)
class Stop:
    """The commands that start and end a stop, and SQL for whether it is in force."""

    start: str
    end: str
    is_in_force: str


STOPS = {
    "payouts": Stop(
        "payouts pause --shop {shop}",
        "payouts resume --shop {shop}",
        "SELECT FROM payout_pauses WHERE shop_id = :shop",
    ),
    "releases": Stop(
        "releases pause --shop {shop}",
        "releases resume --shop {shop}",
        "SELECT FROM release_pauses WHERE shop_id = :shop AND resumed_at IS NULL",
    ),
    "freeze": Stop(
        "seller freeze {shop} {seller} --reason review",
        "seller unfreeze {shop} {seller}",
        "SELECT FROM seller_freezes WHERE shop_id = :shop AND ended_at IS NULL",
    ),
    "suspension": Stop(
        "shop suspend {shop}",
        "shop resume {shop}",
        "SELECT FROM shops WHERE shop_id = :shop AND state = 'suspended'",
    ),
    "suspension before closing": Stop(
        "shop suspend {shop}",
        "shop close {shop}",
        "SELECT FROM shops WHERE shop_id = :shop AND state = 'suspended'",
    ),
    "verification": Stop(
        "seller unverify {shop} {seller}",
        "seller verify {shop} {seller} --reference case-1",
        """SELECT FROM (SELECT status FROM seller_verdicts WHERE shop_id = :shop
                        ORDER BY decided_at DESC LIMIT 1) AS latest WHERE status = 'unverified'""",
    ),
}
LIMITS = {
    "shop limit": Stop(
        "shop limits {shop} --currency CNY --per-day 0",
        "shop limits {shop} --currency CNY --per-day 900",
        "SELECT FROM withdrawal_limits WHERE shop_id = :shop AND per_day_minor = 0",
    ),
    "tolerance": Stop(
        "shop update {shop} --currency CNY --tolerance 0",
        "shop update {shop} --currency CNY --tolerance 50",
        "SELECT FROM shop_tolerances WHERE shop_id = :shop AND tolerance_minor = 0",
    ),
    "refund days": Stop(
        "shop update {shop} --refund-days 0",
        "shop update {shop} --refund-days 30",
        "SELECT FROM shops WHERE shop_id = :shop AND refund_days = 0",
    ),
}


@pytest.fixture(scope="module")
def environment(environment, broker_url):
    """`shop update` declares the shop's queue."""
    return environment | {"HOLDFAST_BROKER_URL": broker_url}


@pytest.fixture(scope="module", autouse=True)
def _topology(staff):
    assert staff.run(staff.ada, "topology", "apply").exit_code == 0


@pytest.fixture(autouse=True)
def _production(staff):
    staff.harness.execute("UPDATE deployment SET production = true")
    yield
    staff.harness.execute("DELETE FROM payout_pauses; DELETE FROM shortfall_pauses; DELETE FROM forgotten")


@pytest.fixture
def unswept(monkeypatch):
    """Leave outdated proposals open, as when the approval comes before `approvals` has looked at them."""
    monkeypatch.setattr(worker, "close_outdated", lambda _connection: None)


class Scene:
    """A shop whose seller has 90.00, under one stop."""

    def __init__(self, staff, stop):
        self.staff = staff
        self.stop = stop
        self.world = World(staff, "")
        self.seller = self.world.seller()
        self.start(WHY)

    def words(self, line):
        return line.format(shop=self.world.shop, seller=self.seller).split()

    def start(self, why=THEFT):
        ran = self.staff.run(self.staff.sam, *self.words(self.stop.start), *why)
        assert ran.exit_code == 0, ran.err

    def propose(self, who=None):
        number, _ = self.staff.propose(who or self.staff.sam, *self.words(self.stop.end), *WHY)
        return number

    def approve(self, number):
        return self.staff.run(self.staff.ben, "proposal", "approve", number)

    def end_by_another_proposal(self):
        ran = self.staff.run(self.staff.ada, *self.words(self.stop.end), *WHY)
        assert ran.exit_code == 0, ran.err
        if proposed := re.search(r"proposal approve (\d+)", ran.out):
            assert self.approve(proposed[1]).exit_code == 0
        assert not self.is_stopped

    def withdraw(self):
        self.staff.harness.seller_withdraws(self.world.platform.withdraws(self.seller, 9_000))

    @property
    def is_stopped(self):
        return bool(self.staff.harness.execute(self.stop.is_in_force, shop=self.world.shop))

    @property
    def paid_minor(self):
        self.staff.harness.relay()
        paid = """SELECT coalesce(sum(amount_minor), 0) FROM withdrawals JOIN transfers USING (payout_id)
                  WHERE shop_id = :shop AND sent_at IS NOT NULL"""
        return self.staff.harness.value(paid, shop=self.world.shop)


def wait_until_closed(staff, number):
    wait_until(lambda: staff.state_of(number) == "refused", "the proposal is closed", timeout_s=20)


@pytest.mark.parametrize("name", STOPS | LIMITS)
def test_proposal_does_not_end_a_stop_that_began_after_its_own_ended(staff, unswept, name):
    scene = Scene(staff, (STOPS | LIMITS)[name])
    stale = scene.propose()
    scene.end_by_another_proposal()
    scene.start()

    refused = scene.approve(stale)

    assert scene.is_stopped
    assert refused.exit_code == 1
    assert "propose" in refused.err


@pytest.mark.parametrize("name", STOPS)
def test_second_stop_of_what_is_stopped_closes_the_proposal(staff, name):
    scene = Scene(staff, STOPS[name])
    stale = scene.propose()
    scene.start()

    wait_until_closed(staff, stale)
    refused = scene.approve(stale)

    assert scene.is_stopped
    assert "because sam " in refused.err
    assert "(a theft)" in refused.err
    assert scene.approve(scene.propose()).exit_code == 0
    assert not scene.is_stopped


def test_proposal_closes_when_its_stop_ends(staff):
    scene = Scene(staff, STOPS["payouts"])
    stale = scene.propose()
    scene.end_by_another_proposal()

    wait_until_closed(staff, stale)

    assert stale not in [waiting.proposal["proposal"] for waiting in staff.operator(staff.ben).proposals()]
    assert "ada resumed payouts" in text_of(staff.browser(staff.ben).get(f"/proposal?id={stale}"))


@pytest.mark.parametrize("name", ["payouts", "freeze"])
def test_thief_is_not_paid_by_a_proposal_from_before_the_theft(staff, unswept, name):
    scene = Scene(staff, STOPS[name])
    stale = scene.propose()
    scene.withdraw()
    scene.start()

    assert scene.approve(stale).exit_code == 1
    assert scene.paid_minor == 0

    assert scene.approve(scene.propose(staff.ada)).exit_code == 0
    assert scene.paid_minor == 9_000


def test_approver_sees_the_reason_of_each_pause(staff):
    scene = Scene(staff, STOPS["payouts"])
    scene.start()

    shown = staff.run(staff.ben, "proposal", "show", scene.propose())

    assert "ticket 1; then sam: a theft" in shown.out


@pytest.mark.parametrize("is_shortfall", [False, True])
def test_workers_pause_closes_a_proposal_once(staff, unswept, is_shortfall):
    def worker_pauses():
        with staff.harness.engine.begin() as connection:
            pause_all(connection, why="a finding", is_shortfall=is_shortfall)

    assert staff.run(staff.sam, "payouts", "pause", *WHY).exit_code == 0
    _, stale = staff.propose(staff.sam, "payouts", "resume", *WHY)
    worker_pauses()
    assert "(a finding)" in staff.run_printed(staff.ben, stale).err

    _, current = staff.propose(staff.sam, "payouts", "resume", *WHY)
    worker_pauses()
    assert staff.run_printed(staff.ben, current).exit_code == 0


def test_grown_shortfall_closes_the_proposal_to_end_its_pause(staff, unswept):
    def find_missing(amount):
        with staff.harness.engine.begin() as connection:
            pause_all(connection, why=f"money is missing: {amount}", is_shortfall=True)

    find_missing("0.50")
    number, stale = staff.propose(staff.sam, "payouts", "resume", "--shortfall", *WHY)
    assert "money is missing: 0.50" in staff.run(staff.ben, "proposal", "show", number).out
    find_missing("170.50")

    assert "170.50" in staff.run_printed(staff.ben, stale).err
    assert staff.harness.execute("SELECT FROM shortfall_pauses")


def test_console_offers_to_end_the_shortfalls_pause_alone(staff):
    with staff.harness.engine.begin() as connection:
        pause_all(connection, why="money is missing", is_shortfall=True)
    ada = staff.browser(staff.ada)

    [link] = re.findall(r'href="(/actions/resume[^"]*)"', ada.get("/bank").text)

    assert re.search(r'name="shortfall"[^>]* checked', ada.get(link).text)


def test_stops_of_others_leave_a_proposal_open(staff):
    scene = Scene(staff, STOPS["payouts"])
    number = scene.propose()
    other = Scene(staff, STOPS["payouts"])
    other.end_by_another_proposal()
    assert staff.run(staff.sam, "releases", "pause", "--shop", scene.world.shop, *WHY).exit_code == 0

    assert scene.approve(number).exit_code == 0


def test_data_loss_closes_a_proposal_that_the_restore_brought_back(staff, unswept):
    """The second freeze, which closed it, was in the lost period."""
    scene = Scene(staff, STOPS["freeze"])
    restored = scene.propose()
    staff.harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), now(), '{}')"
    )

    assert "recorded a data loss" in scene.approve(restored).err
    assert scene.is_stopped


def test_stop_from_a_clock_that_was_ahead_can_be_ended(staff):
    scene = Scene(staff, STOPS["payouts"])
    ahead = "UPDATE pause_causes SET paused_at = now() + interval '1 year' WHERE shop_id = :shop"
    staff.harness.execute(ahead, shop=scene.world.shop)

    assert scene.approve(scene.propose()).exit_code == 0


def test_pause_that_commits_during_the_approval_holds(staff, unswept):
    scene = Scene(staff, STOPS["payouts"])
    number = scene.propose()
    scene.withdraw()
    sam = staff.operator(staff.sam)
    ben = staff.operator(staff.ben)

    while_paused(
        staff.harness.engine,
        "holdfast.office.payouts.pause_commands.find_open_transfers",
        lambda: sam.submit(PausePayouts(shop=scene.world.shop, why="a theft")),
        lambda: (ben.approve(number), ben.wait(number)),
    )

    assert staff.state_of(number) == "refused"
    assert scene.paid_minor == 0


def test_proposal_does_not_bring_back_a_revoked_key(staff, unswept):
    shop = World(staff, "").shop
    add = ("shop", "key", "add", shop, "--scope", "sellers", "--ed25519")
    key = a_public_key()
    _, stale = staff.propose(staff.sam, *add, key, *WHY)
    _, first = staff.propose(staff.ada, *add, key, *WHY)
    key_id = staff.run_printed(staff.ben, first).out.split()[-1]
    _, replacement = staff.propose(staff.ada, *add, a_public_key(), *WHY)
    assert staff.run(staff.sam, "shop", "key", "revoke", shop, key_id, *THEFT).exit_code == 0

    assert "(a theft)" in staff.run_printed(staff.ben, stale).err
    assert staff.run_printed(staff.ben, replacement).exit_code == 0


def test_proposal_does_not_bring_back_a_removed_operator(staff, unswept):
    eve = staff.hire()
    _, stale = staff.propose(
        staff.ada, "operator", "add", eve.name, "--login", eve.login, "--role", "admin", *WHY
    )
    assert staff.run(staff.ada, "operator", "remove", eve.name, *THEFT).exit_code == 0

    assert staff.run_printed(staff.ben, stale).exit_code == 1
    assert not staff.harness.execute(
        "SELECT FROM operators WHERE name = :n AND removed_at IS NULL", n=eve.name
    )


def test_upgrade_closes_the_proposals_whose_stop_may_have_been_repeated(staff):
    scene = Scene(staff, STOPS["payouts"])
    stored = scene.propose()
    unrelated, _ = staff.propose(staff.ada, "shop", "close", scene.world.shop, *WHY)
    [migration] = Path(MIGRATIONS, "versions").glob("*_pause_triggers.py")

    staff.harness.execute(run_path(migration)["CLOSE_REQUESTS"])

    assert "before the upgrade" in scene.approve(stored).err
    assert scene.approve(unrelated).exit_code == 0
    assert scene.approve(scene.propose()).exit_code == 0
