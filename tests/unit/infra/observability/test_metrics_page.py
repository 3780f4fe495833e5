"""docs/reference/metrics.md is generated from the help texts, which name the label values in use."""

import base64
import json
import os
import re
import subprocess
import sys

import pytest

from infra.rabbitmq.topology import WORK_QUEUES
from schemas.reasons import QuarantineReason
from tests.unit.infra.observability.metric_names import RABBITMQ_METRICS, registered_in_process
from tools.metrics_page import PAGE, registered_metrics, with_tables


def test_the_tables_of_metrics_are_up_to_date() -> None:
    page = PAGE.read_text()
    assert with_tables(page) == page, "run `make contract` and commit what it writes"
    assert [name for name in registered_metrics() if f"| `{name}` |" not in page] == []


def test_page_names_every_metric_of_rabbitmq_that_we_read() -> None:
    named = set(re.findall(r"`(rabbitmq_\w+)`", PAGE.read_text()))
    assert named == RABBITMQ_METRICS


def test_every_metric_that_workers_register_is_in_the_central_metric_list() -> None:
    """A metric defined elsewhere would be missing from the metrics reference, alerts and dashboards."""
    in_one_place = {metric.name.removesuffix("_total") for metric in registered_metrics().values()}
    assert registered_in_process() <= in_one_place


# Every worker's actors in one new process, so that nothing has been counted by somebody else.
_SHOW_COUNTERS = """
import json
from prometheus_client import REGISTRY
import holdfast.gateway.app
import holdfast.sellers.app
from infra.postgres.engine import create_database_engine
from infra.rabbitmq.publisher import Publisher
from infra.settings import load_settings
from workers.runtime.process import assemble
from workers.payment import bank_events, worker as payment
from workers.escrow import worker as escrow
from workers.payout import worker as payout
from workers.query import worker as query
from workers.relay import worker as relay
import workers.webhooks.worker

settings = load_settings()
publisher = Publisher(str(settings.broker_url))
process = assemble(settings, create_database_engine(settings, application_name="test"), publisher)
for worker in (payment, bank_events, escrow, payout, query, relay):
    worker.declare_actors(process)
print(json.dumps([
    [sample.name, sample.labels, sample.value]
    for family in REGISTRY.collect() if family.type == "counter" and family.name.startswith("holdfast_")
    for sample in family.samples if sample.name.endswith("_total")
]))
"""


@pytest.mark.system
def test_counters_start_at_zero_for_every_label_value() -> None:
    """`increase` ignores a series' first sample, so an alert would miss a counter that starts at 1."""
    nowhere = "127.0.0.1:1/none"
    ran = subprocess.run(
        [sys.executable, "-c", _SHOW_COUNTERS],
        env={
            "PATH": os.environ["PATH"],
            "HOLDFAST_DATABASE_URL": f"postgresql://nobody:nothing@{nowhere}",
            "HOLDFAST_BROKER_URL": f"amqp://nobody:nothing@{nowhere}",
            "HOLDFAST_BANK_URL": f"http://{nowhere}",
            "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(bytes(32)).decode(),
        },
        cwd=PAGE.parents[1],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    shown: dict[str, set[tuple[str, ...]]] = {}
    for name, labels, value in json.loads(ran.stdout):
        assert value == 0, name
        shown.setdefault(name, set()).add(tuple(labels.values()))

    for metric in registered_metrics().values():
        if metric.type != "counter" or not metric.labels:
            continue
        # The help lists the values, except the quarantine's reasons, which it leaves to the runbook.
        listed = re.search(rf"Label {metric.labels[-1]}: ([^.]+)", re.sub(r" \([^)]*\)", "", metric.help))
        values = set(listed[1].split(", ")) if listed else set(QuarantineReason)
        assert {labels[-1] for labels in shown[metric.name]} == values, metric.name
        if metric.labels[0] == "queue":
            assert {(queue, value) for queue in WORK_QUEUES for value in values} <= shown[metric.name]
