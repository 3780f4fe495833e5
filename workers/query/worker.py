"""`python -m workers.query.worker`: answers shops' queries, from a replica if there is one."""

import sys
import threading

from infra.observability.health import Observer
from infra.observability.metrics import QUESTIONS, begin_at_zero
from infra.postgres.engine import create_database_engine
from infra.rabbitmq.consumer import Gathering
from workers.query.service.handlers import RESULTS, QueryTools, answer_questions
from workers.query.service.snapshots import Snapshots
from workers.runtime.process import WorkerProcess, run_worker

_NAME = "query"
# Even a small batch costs three transactions on the primary and a confirm, and so competes with orders.
_GATHERING = Gathering(seconds=0.2, most_seconds=0.2)


def declare_actors(process: WorkerProcess) -> None:
    settings = process.settings
    stopping = process.broker.stopping
    reading = process.engine
    if settings.query_database_url is not None:
        elsewhere = settings.model_copy(update={"database_url": settings.query_database_url})
        reading = create_database_engine(elsewhere, application_name=f"holdfast-{_NAME}")
    snapshots = Snapshots(process.engine, reading, max_age_seconds=settings.query_max_age_seconds)
    begin_at_zero(QUESTIONS, RESULTS)
    tools = QueryTools(process.engine, process.transactions, snapshots, settings.questions_per_minute)
    process.declare(answer_questions, tools)
    process.broker.gather(answer_questions.queue, _GATHERING)
    process.beside.append(
        threading.Thread(target=snapshots.watch, args=(stopping,), name="primary", daemon=True)
    )
    # The process's own readiness check covers the primary.
    if reading is not process.engine:
        source = Observer("the query database", snapshots.problem)
        process.needs.append(lambda: source.problem)
        process.beside.append(
            threading.Thread(target=source.start, args=(stopping,), name="source", daemon=True)
        )


if __name__ == "__main__":
    sys.exit(run_worker(_NAME, declare_actors))
