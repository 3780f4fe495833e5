"""A cooling-off that an outage covers ends only after the outage's wait, so that its seller can object."""

from datetime import UTC, datetime, timedelta
from itertools import count
from types import SimpleNamespace

import pytest

from accounting.errors import CommandFailed
from holdfast.office.payouts.seller_payout_commands import (
    Payee,
    approve_seller_payout,
    propose_seller_payout,
)
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    money,
    withdrawal_answers,
)
from tests.workflow_support.events import PASSWORD
from workers.escrow.interruptions.store import record_outage
from workers.query.sellers.seller_status import read_seller_status
from workers.relay.api_check import ApiWatch

pytestmark = pytest.mark.usefixtures("clock")

_MONTHS = count()
DAY = timedelta(days=1)


class Story:
    """A seller has 100.00. At hour 0 a thief adds the account `stolen`, which cools off until hour 24."""

    def __init__(self, harness, clock):
        self.harness = harness
        self.clock = clock
        self.began = datetime.now(UTC).replace(microsecond=0) + timedelta(days=60 * next(_MONTHS) + 10)
        self.go_to(-48)
        self.platform = harness.platform(harness.a_shop())
        self.seller = harness.a_seller(self.platform, available=10_000)
        self.go_to(0)
        harness.send_seller_requests(self.platform.enrols(self.seller, destination_id="stolen"))

    def at(self, hour):
        return self.began + timedelta(hours=hour)

    def go_to(self, hour):
        self.clock.set(self.at(hour))

    def outage(self, since, until):
        self.go_to(until)
        with self.harness.engine.begin() as connection:
            record_outage(connection, self.at(since), self.at(until))

    def check_api(self, hour, problem=None):
        self.go_to(hour)
        ApiWatch(self.harness.engine, SimpleNamespace(check_url="api", find_problem=lambda: problem)).check()

    def withdraw(self):
        request = self.platform.withdraws(self.seller, 10_000, destination_id="stolen")
        return withdrawal_answers(self.harness.seller_withdraws(request))

    def change_password(self):
        change = self.platform.changes_password(self.seller, old=PASSWORD, new=NEW_PASSWORD)
        self.harness.send_seller_requests(change)

    def is_paid_at(self, hour):
        self.go_to(hour)
        self.harness.fire_timers("resume_withdrawal")
        query = "SELECT count(*) FROM transfers JOIN withdrawals USING (payout_id) WHERE seller_id = :seller"
        return self.harness.value(query, seller=self.seller) == 1


@pytest.fixture
def story(harness, clock):
    yield Story(harness, clock)
    harness.execute("DELETE FROM api_check")


@pytest.mark.parametrize("is_requested_first", [True, False], ids=["before the outage", "after it"])
@pytest.mark.parametrize("objects", [True, False], ids=["the seller objects", "nobody objects"])
def test_withdrawal_waits_as_long_again_as_the_outage(story, is_requested_first, objects):
    if is_requested_first:
        assert story.withdraw() == [COOLING_OFF]
    story.outage(20, 26)
    if not is_requested_first:
        assert story.withdraw() == [COOLING_OFF]
    assert not story.is_paid_at(26)
    assert not story.is_paid_at(31.9)
    if objects:
        story.change_password()
    assert story.is_paid_at(32.1) is not objects
    assert money(story.harness, story.platform, story.seller) == (0, 10_000)


def test_objection_that_is_still_queued_at_the_end_of_the_wait_is_awaited(story):
    story.withdraw()
    story.outage(20, 26)
    assert not story.is_paid_at(26)
    story.go_to(31)
    with story.harness.backlog("payout.seller"):
        assert not story.is_paid_at(33)
        story.change_password()
    assert not story.is_paid_at(34)


def test_second_outage_extends_the_wait(story):
    story.withdraw()
    story.outage(20, 26)
    assert not story.is_paid_at(26)
    story.outage(30, 33)
    assert not story.is_paid_at(35)
    assert story.is_paid_at(36.1)


def test_outage_whose_wait_ends_within_the_cooling_off_changes_nothing(story):
    story.outage(1, 12)
    story.go_to(24.1)
    assert story.withdraw() == [ACCEPTED]


def test_account_and_withdrawal_show_the_end_of_the_wait(story):
    story.withdraw()
    story.outage(20, 26)
    assert not story.is_paid_at(26)
    with story.harness.engine.connect() as connection:
        status = read_seller_status(
            connection, story.platform.shop, story.seller, now=story.at(26), cooling_off=DAY
        )
    until = {account.destination_id: account.cooling_off_until for account in status.accounts}
    assert until == {"d-1": None, "stolen": story.at(32)}
    query = "SELECT pending_until FROM withdrawals WHERE seller_id = :seller"
    assert story.harness.value(query, seller=story.seller) == story.at(32)


def test_cooling_off_ends_only_once_the_api_is_known_to_have_been_up(story):
    second = 1 / 3_600
    story.withdraw()
    story.check_api(24 - second)
    assert not story.is_paid_at(24 + 20 * second)
    story.check_api(24 + 21 * second)
    assert story.is_paid_at(24 + 21 * second)


def test_operators_payout_waits_after_an_outage_that_covers_its_notice(story):
    harness = story.harness
    payee = Payee(story.platform.shop, story.seller, "d-1")
    harness.execute("UPDATE shops SET closing_since = now() WHERE shop_id = :id", id=story.platform.shop)
    with harness.transactions.begin("propose") as work:
        propose_seller_payout(
            work, payee, by="ann", why="", first_approver="ann", notice=DAY, cooling_off=DAY
        )
    story.outage(20, 26)
    with pytest.raises(CommandFailed, match="to object"), harness.transactions.begin("approve") as work:
        approve_seller_payout(work, payee, by="bob", why="", first_approver="ann")
    story.go_to(32.1)
    with harness.transactions.begin("approve") as work:
        approve_seller_payout(work, payee, by="bob", why="", first_approver="ann")
    assert money(harness, story.platform, story.seller) == (0, 10_000)
