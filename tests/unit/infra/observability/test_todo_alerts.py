"""Every kind of to-do item raises an alert. `HoldfastTodoOverdue` covers a new kind without any change."""

import pytest

from holdfast.exporter.todo import REQUIRED_PROCESSES, TODO_ITEMS, TODO_OLDEST_SECONDS
from holdfast.launcher.catalogue import PROCESSES
from holdfast.office.overview.tasks import TaskKind
from tests.unit.infra.observability.promtool import RULES, promtool, write_yaml

_TWO_DAYS = 2 * 86_400
# The kinds that have a rule of their own, and the other series that such an item causes.
_OWN_RULES = {
    TaskKind.DATA_LOSS: ("HoldfastDatabaseForgot", {'holdfast_forgotten_losses{state="open"}': 1}),
    TaskKind.FAILED_AUDIT: ("HoldfastAuditFailed", {}),
    TaskKind.STOPPED_PROCESSES: ("HoldfastProcessDown", {'up{job="holdfast-relay"}': 0}),
    TaskKind.SHORTFALL: ("HoldfastShortfallBooked", {}),
    TaskKind.UNRECONCILED: ("HoldfastDayUnexplained", {'holdfast_open_days{verdict="unexplained"}': 1}),
    TaskKind.PAUSED: ("HoldfastPayoutsPaused", {"holdfast_payout_pauses": 1}),
    TaskKind.PAUSED_RELEASES: ("HoldfastReleasesPaused", {"holdfast_release_pause_seconds": _TWO_DAYS}),
    TaskKind.UNPROCESSED: ("HoldfastRequestsNotExecuted", {}),
    TaskKind.PROPOSALS: ("HoldfastProposalWaits", {}),
    TaskKind.STATEMENTS_TO_ADD: (
        "HoldfastBankingByHandWaits",
        {'holdfast_by_hand_wait_seconds{what="exports"}': _TWO_DAYS},
    ),
    TaskKind.PAYMENTS_TO_TAKE: (
        "HoldfastBankingByHandWaits",
        {'holdfast_by_hand_wait_seconds{what="payments"}': _TWO_DAYS},
    ),
    TaskKind.REVIEWS: ("HoldfastWithdrawalsInReview", {}),
    TaskKind.FAILED_REFUNDS: ("HoldfastRefundsFail", {}),
    TaskKind.CARD_REFUNDS: ("HoldfastCardItemsOverdue", {'holdfast_card_items_overdue{what="refunds"}': 1}),
    TaskKind.SUSPENSE: ("HoldfastSuspenseCredits", {"holdfast_suspense_credits": 1}),
    TaskKind.DISPUTES: ("HoldfastStaleDisputes", {"holdfast_stale_disputes": 1}),
    TaskKind.DELIVERIES: (
        "HoldfastDeliveriesOverdue",
        {f'{TODO_OLDEST_SECONDS}{{kind="deliveries"}}': 15 * 86_400},
    ),
    TaskKind.FULL_QUEUES: ("HoldfastShopQueueFull", {"holdfast_full_event_queues": 1}),
    TaskKind.WEBHOOKS: (
        "HoldfastWebhooksWait",
        {'holdfast_webhook_wait_seconds{waits_for="endpoint"}': _TWO_DAYS},
    ),
}


def _scenario(kind):
    alert, others = _OWN_RULES.get(kind, ("HoldfastTodoOverdue", {}))
    series = {f'{TODO_ITEMS}{{kind="{kind}"}}': 1, f'{TODO_OLDEST_SECONDS}{{kind="{kind}"}}': _TWO_DAYS}
    return {
        "name": str(kind),
        "interval": "1m",
        "input_series": [{"series": name, "values": str(value)} for name, value in (series | others).items()],
        "promql_expr_test": [
            {
                "expr": f'count by (alertname) (ALERTS{{alertname=~"{alert}|HoldfastTodoOverdue"}})',
                "eval_time": "0m",
                "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}],
            }
        ],
    }


@pytest.mark.system
def test_old_todo_item_triggers_its_own_alert_or_the_general_one(tmp_path):
    document = {"rule_files": [*map(str, RULES)], "tests": [*map(_scenario, TaskKind)]}
    assert "SUCCESS" in promtool("test", "rules", write_yaml(tmp_path / "todo.test.yaml", document))


def test_the_exporter_expects_every_required_process_but_itself():
    assert {*REQUIRED_PROCESSES, "exporter"} == {
        name for name, process in PROCESSES.items() if not process.optional
    }
