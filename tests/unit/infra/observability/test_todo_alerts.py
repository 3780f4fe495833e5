"""Every kind of to-do item raises an alert. `HoldfastTodoOverdue` covers a new kind without any change."""

import pytest

from holdfast.exporter.todo import REQUIRED_PROCESSES, TODO_ITEMS, TODO_OLDEST_SECONDS
from holdfast.launcher.catalogue import PROCESSES
from holdfast.monitoring.alert_texts import all_alert_texts
from holdfast.office.todo_list import all_kinds
from tests.unit.infra.observability.promtool import RULES, promtool, write_yaml

_TWO_DAYS = 2 * 86_400
# The kinds that have a rule of their own, and the other series that such an item causes.
_OWN_RULES = {
    "data_loss": ("HoldfastDatabaseForgot", {'holdfast_forgotten_losses{state="open"}': 1}),
    "failed_audit": ("HoldfastAuditFailed", {}),
    "stopped_processes": ("HoldfastProcessDown", {'up{job="holdfast-relay"}': 0}),
    "shortfall": ("HoldfastShortfallBooked", {}),
    "unreconciled": ("HoldfastDayUnexplained", {'holdfast_open_days{verdict="unexplained"}': 1}),
    "paused": ("HoldfastPayoutsPaused", {"holdfast_payout_pauses": 1}),
    "paused_releases": ("HoldfastReleasesPaused", {"holdfast_release_pause_seconds": _TWO_DAYS}),
    "unprocessed": ("HoldfastRequestsNotExecuted", {}),
    "proposals": ("HoldfastProposalWaits", {}),
    "statements_to_add": (
        "HoldfastBankingByHandWaits",
        {'holdfast_by_hand_wait_seconds{what="exports"}': _TWO_DAYS},
    ),
    "payments_to_take": (
        "HoldfastBankingByHandWaits",
        {'holdfast_by_hand_wait_seconds{what="payments"}': _TWO_DAYS},
    ),
    "reviews": ("HoldfastWithdrawalsInReview", {}),
    "failed_refunds": ("HoldfastRefundsFail", {}),
    "card_refunds": ("HoldfastCardItemsOverdue", {'holdfast_card_items_overdue{what="refunds"}': 1}),
    "suspense": ("HoldfastSuspenseCredits", {"holdfast_suspense_credits": 1}),
    "disputes": ("HoldfastStaleDisputes", {"holdfast_stale_disputes": 1}),
    "deliveries": (
        "HoldfastDeliveriesOverdue",
        {f'{TODO_OLDEST_SECONDS}{{kind="deliveries"}}': 15 * 86_400},
    ),
    "full_queues": ("HoldfastShopQueueFull", {"holdfast_full_event_queues": 1}),
    "webhooks": (
        "HoldfastWebhooksWait",
        {'holdfast_webhook_wait_seconds{waits_for="endpoint"}': _TWO_DAYS},
    ),
}


def _scenario(kind):
    alert, others = _OWN_RULES.get(kind, ("HoldfastTodoOverdue", {}))
    series = {f'{TODO_ITEMS}{{kind="{kind}"}}': 1, f'{TODO_OLDEST_SECONDS}{{kind="{kind}"}}': _TWO_DAYS}
    return {
        "name": kind,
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
    document = {"rule_files": [*map(str, RULES)], "tests": [*map(_scenario, all_kinds())]}
    assert "SUCCESS" in promtool("test", "rules", write_yaml(tmp_path / "todo.test.yaml", document))


def test_todo_item_shares_its_remedy_only_with_its_own_alert():
    alert_of_action = {text.action: name for name, text in all_alert_texts().items()}
    shared = {name: kind.remedy for name, kind in all_kinds().items() if kind.remedy in alert_of_action}
    assert shared
    for name, remedy in shared.items():
        assert alert_of_action[remedy] == _OWN_RULES[name][0]


def test_the_exporter_expects_every_required_process_but_itself():
    assert {*REQUIRED_PROCESSES, "exporter"} == {
        name for name, process in PROCESSES.items() if not process.optional
    }
