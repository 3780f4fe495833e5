"""The scheduler survives a failed round, and reports it until a round succeeds."""

from datetime import UTC, datetime
from types import SimpleNamespace

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from prometheus_client import REGISTRY

from holdfast.sellers import scheduler
from infra.rabbitmq.messages import PublishOutcome
from schemas.withdrawal_requested import WithdrawalRequested
from workers.payout.withdrawals.scheduled.planning import Run

NOW = datetime(2027, 1, 4, tzinfo=UTC)
REQUEST = WithdrawalRequested(
    withdrawal_id=f"schedule-20270104-{'0' * 32}",
    seller_id="s-1",
    amount=100,
    currency="EUR",
    destination_id="d-1",
    schedule_id="sch-1",
)


def test_gauge_shows_whether_the_last_scheduler_iteration_failed(monkeypatch):
    due = [Run("acme", REQUEST)]
    plans = [None, [], due, due]
    outcomes = [PublishOutcome.UNKNOWN, PublishOutcome.CONFIRMED]
    shown = []

    def plan(*_):
        if (runs := plans.pop(0)) is None:
            raise RuntimeError
        return NOW, runs

    def wait(_seconds):
        shown.append(REGISTRY.get_sample_value("holdfast_scheduler_fails"))
        return not plans

    monkeypatch.setattr(scheduler, "_plan", plan)
    publisher = SimpleNamespace(publish=lambda _messages: [outcomes.pop(0)])
    stopping = SimpleNamespace(wait=wait, is_set=lambda: False)
    scheduler.run_scheduler(None, publisher, Ed25519PrivateKey.generate(), stopping)
    assert shown[1:] == [1, 0, 1, 0]
