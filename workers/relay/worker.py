"""`python -m workers.relay.worker`: outbox relay, overdue scan and recorder of failed messages."""

import sys
from collections.abc import Sequence

from infra.messaging.recorded_messages import Quotas
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.topology import RECORDED_QUEUES
from workers.ordering.messages import keep_pending
from workers.relay.loops import build_loops
from workers.relay.recorder import record
from workers.relay.unrouted import keep_unrouted_pending
from workers.runtime.process import WorkerProcess, run_worker


def declare_actors(process: WorkerProcess) -> None:
    settings = process.settings
    quotas = Quotas(
        settings.quarantine_max_records,
        settings.quarantine_max_bytes,
        settings.quarantine_max_records_per_sender,
        settings.quarantine_max_bytes_per_sender,
    )

    def record_all(deliveries: Sequence[Delivery]) -> None:
        # RabbitMQ itself dead-letters a message that kills every worker, so it may not be pending yet.
        keep_pending(process.engine, process.ingress, deliveries)
        labelled = keep_unrouted_pending(process.engine, process.ingress, deliveries)
        record(process.transactions, labelled, quotas)

    for queue in RECORDED_QUEUES:
        process.broker.declare_batch_actor(
            queue_name=queue, actor_name=f"record:{queue}", handle=record_all, external=True
        )


if __name__ == "__main__":
    sys.exit(run_worker("relay", declare_actors, loops=build_loops, probes_disk=True))
