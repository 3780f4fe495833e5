"""`python -m workers.escrow.worker`: holds money for its protection period and releases it after."""

import sys

from workers.escrow.clawbacks.handlers import settle_clawbacks
from workers.escrow.disputes.expiry import expire_orders
from workers.escrow.holds.handlers import hold_funds, release_hold
from workers.escrow.intake import receive_escrow_events
from workers.escrow.notices.handlers import update_cases
from workers.runtime.process import WorkerProcess, run_worker


def declare_actors(process: WorkerProcess) -> None:
    transactions = process.transactions
    process.declare(receive_escrow_events, transactions)
    process.declare(hold_funds, transactions, day_seconds=process.settings.protection_day_seconds)
    process.declare(release_hold, transactions)
    process.declare(settle_clawbacks, transactions)
    process.declare(update_cases, transactions)
    process.declare(expire_orders, transactions)
    process.broker.gather_in_background(release_hold.queue)


if __name__ == "__main__":
    sys.exit(run_worker("escrow", declare_actors))
