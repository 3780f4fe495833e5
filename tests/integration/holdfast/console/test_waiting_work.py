"""The overview shows how much work waits for each pool."""

from holdfast.office.overview import readings
from tests.workflow_support.child_processes import wait_until


def test_overview_lists_waiting_work_and_marks_a_pool_that_is_behind(office, ada, monkeypatch):
    monkeypatch.setattr(readings, "_FRESH_SECONDS", 0.0)
    wait_until(lambda: "No work waits for a pool." in ada.read("/"))
    office.harness.execute(
        """
        INSERT INTO queue_backlogs VALUES
            ('payment.intake', 30, now() + interval '1 hour', now() + interval '1 hour'),
            ('payout.withdrawal', 1400, now() - interval '2 hours', now() + interval '1 hour')
        """
    )
    rows = "payout behind withdrawals 1,400 2 hours payment orders 30 0 seconds"
    wait_until(lambda: rows in ada.read("/"))
