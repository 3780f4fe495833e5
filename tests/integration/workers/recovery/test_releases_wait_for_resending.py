"""A restore has lost the dispute of an order of 100.00, and no replay can repeat it."""

from contextlib import ExitStack
from datetime import timedelta

import pytest
from sqlalchemy import text

from accounting.journal.postings import SellerCurrency
from holdfast.office.orders.release_commands import PauseReleases, ResumeReleases
from holdfast.office.repair.commands import DeclareDataLoss, RequestReplay
from infra.postgres.roles import grant_roles, role_name
from infra.rabbitmq.topology import MARKS_STREAM
from tests.integration.command_support.broker_access import channel
from tests.integration.workers.escrow.disputes.dispute_support import disputed, resolved
from tests.integration.workers.recovery.database_copies import declare_marks, losses
from tests.workflow_support.commands import execute
from tests.workflow_support.harness import Harness
from tests.workflow_support.shops import HandlerShop
from workers.escrow.holds.overdue_store import has_due_holds
from workers.recovery.data_loss_store import end_losses, record_loss
from workers.recovery.high_water_store import Identity, find_server, write_mark


class Restored:
    """A copy from before the dispute. The hold came due an hour before the loss is found."""

    def __init__(self, copies, make_vhost, leaving):
        self._copies = copies
        self._make_vhost = make_vhost
        self._leaving = leaving
        self.engine = self._open(copies.names[0])
        self.shop = HandlerShop(self.harness, fee_bps=1_000)
        self.order = self.shop.order(100_00)
        self.shop.entry(100_00, self.order["bank_reference"])
        self.harness.pass_protection(self.shop.id, self.order["order_id"], but_for="-1 hour")
        self.since = self.harness.value("SELECT clock_timestamp()") - timedelta(hours=2)

    def _open(self, name):
        engine = self._leaving.enter_context(self._copies.engine(name))
        self.harness = Harness(engine)
        self._leaving.callback(self.harness.close)
        return engine

    def fail_over(self, *, has_gap=False, has_checkpoints=True):
        relay = self._copies.relay(self.engine)
        relay.compare_and_mark()
        if has_gap:
            relay._stream.close()
            relay.compare_and_mark()
        self.engine.dispose()
        copy = self._copies.copy(self._copies.names[0])
        relay.compare_and_mark()
        if not has_checkpoints:
            self._copies._broker_url = self._make_vhost()
            declare_marks(self._copies._broker_url)
        self.engine = self._open(copy)
        self.shop.harness = self.harness
        self._copies.relay(self.engine).compare_and_mark()
        assert len(losses(self.engine)) == 1

    def lose_checkpoints(self):
        self.fail_over(has_checkpoints=False)

    def lose_a_gap(self):
        self.fail_over(has_gap=True)

    def reconnect(self, *, is_broker_lost=False, has_restarted=True):
        """Have a relay connect again, after two minutes of checkpoints."""
        relay = self._copies.relay(self.engine)
        relay.compare_and_mark()
        self.harness.execute("UPDATE high_water_marks SET at = at - interval '2 minutes'")
        relay.compare_and_mark()
        self.harness.execute("DELETE FROM outages")
        relay._stream.close()
        if is_broker_lost:
            with channel(self._copies._broker_url) as open_channel:
                open_channel.queue_delete(MARKS_STREAM)
            declare_marks(self._copies._broker_url)
        (self._copies.relay(self.engine) if has_restarted else relay).compare_and_mark()
        assert losses(self.engine) == []

    def declare(self):
        declared = execute(self.harness, DeclareDataLoss(since=self.since, why="a snapshot"))
        assert "holdfast releases resume" in declared.text[-1]

    def cancel_the_replay(self):
        execute(self.harness, RequestReplay(why="restored"))
        cancelled = execute(self.harness, RequestReplay(give_up=True, why="too slow"))
        assert "holdfast releases resume" in cancelled.text[-1]

    def pause(self):
        execute(self.harness, PauseReleases(why="restored"))

    def release(self):
        """Return what the seller has once the hold's timer has fired."""
        self.harness.release(self.harness.value("SELECT hold_id FROM holds"))
        self.harness.run()
        return self.shop.has("s-1")

    def resume_and_wait(self):
        execute(self.harness, ResumeReleases(why="shops have resent their events"))
        self.harness.execute("UPDATE release_pauses SET waits_until = resumed_at")
        self.harness.execute("DELETE FROM outages")


@pytest.fixture
def restored(copies, make_vhost):
    with ExitStack() as leaving:
        yield Restored(copies, make_vhost, leaving)


@pytest.mark.parametrize(
    "steps",
    [
        ["lose_checkpoints"],
        ["lose_a_gap"],
        ["declare"],
        ["fail_over", "cancel_the_replay"],
        ["pause", "declare"],
        ["declare", "pause"],
        # This pause spares the holds that were due, until the loss turns out to be worse.
        ["fail_over", "pause", "cancel_the_replay"],
    ],
    ids=" ".join,
)
def test_resent_dispute_finds_its_money_held(restored, steps):
    for step in steps:
        getattr(restored, step)()
    assert restored.release() == 0
    dispute_id = disputed(restored.harness, restored.shop.id, restored.order)
    resolved(restored.harness, restored.shop.id, dispute_id, {"s-1": 40_00})
    assert restored.release() == 0
    restored.resume_and_wait()
    assert restored.release() == 54_00


@pytest.mark.parametrize(
    ("is_broker_lost", "has_restarted", "seller_gets"),
    [(True, True, 0), (True, False, 0), (False, True, 90_00)],
)
def test_broker_that_comes_back_empty_pauses_releases(restored, is_broker_lost, has_restarted, seller_gets):
    restored.reconnect(is_broker_lost=is_broker_lost, has_restarted=has_restarted)
    assert restored.release() == seller_gets


def test_loss_that_a_replay_can_repeat_pauses_no_release(restored):
    restored.fail_over()
    assert restored.release() == 90_00


def test_relays_role_may_write_a_checkpoint_and_extend_a_pause(restored):
    restored.pause()
    with restored.engine.begin() as connection:
        grant_roles(connection)
        connection.execute(text(f"SET LOCAL ROLE {role_name('relay')}"))
        server = find_server(connection)
        write_mark(connection, server, Identity())
        record_loss(connection, server, Identity(), [])
    assert restored.harness.value("SELECT data_loss_at IS NOT NULL FROM release_pauses")


def test_ending_the_data_loss_leaves_releases_paused(restored):
    restored.declare()
    with restored.engine.begin() as connection:
        end_losses(connection, by="ada", second="ben", why="all transfers are known")
    assert restored.release() == 0


def test_withdrawal_that_was_set_aside_keeps_waiting_for_the_paused_hold(restored):
    restored.declare()
    now = restored.harness.value("SELECT clock_timestamp()")
    with restored.engine.connect() as connection:
        assert has_due_holds(connection, SellerCurrency(restored.shop.id, "s-1", "CNY"), due_by=now)
