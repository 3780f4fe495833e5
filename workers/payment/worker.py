"""`python -m workers.payment.worker`: books orders. Bank events have their own process, `bank_events.py`."""

import sys

from workers.payment.orders.handlers import receive_orders
from workers.runtime.process import WorkerProcess, run_worker


def declare_actors(process: WorkerProcess) -> None:
    process.declare(receive_orders, process.transactions)
    process.broker.gather_in_background(receive_orders.queue, only_marked=True)


if __name__ == "__main__":
    sys.exit(run_worker("payment", declare_actors))
