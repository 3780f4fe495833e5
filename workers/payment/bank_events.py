"""`python -m workers.payment.bank_events`: books bank events. Only its login can create credits."""

import sys

from workers.payment.settlements.handlers import apply_settlements
from workers.payment.statement_entries.handlers import match_credits, receive_bank_events
from workers.runtime.process import WorkerProcess, run_worker

BANK_QUEUES = (receive_bank_events.queue, match_credits.queue)


def declare_actors(process: WorkerProcess) -> None:
    process.declare(receive_bank_events, process.transactions)
    process.declare(match_credits, process.transactions)
    process.declare(apply_settlements, process.transactions)
    for queue in BANK_QUEUES:
        process.broker.gather_in_background(queue)


if __name__ == "__main__":
    sys.exit(run_worker("bank-events", declare_actors))
