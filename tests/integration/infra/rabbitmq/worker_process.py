"""A worker process for the supervisor's tests: `worker_process.py URL SECONDS_A_BATCH [WHAT_GOES_WRONG]`."""

import sys
import threading
import time
from collections.abc import Sequence

from infra import runner
from infra.rabbitmq import broker as broker_module
from infra.rabbitmq import supervisor
from infra.rabbitmq.broker import HoldfastBroker
from infra.rabbitmq.messages import Delivery, Failure
from infra.rabbitmq.publisher import Publisher

url = sys.argv[1]
seconds = float(sys.argv[2])
fault = sys.argv[3] if len(sys.argv) > 3 else ""


def report(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def handle(deliveries: Sequence[Delivery]) -> None:
    report(f"begun {len(deliveries)}")
    time.sleep(seconds)
    if fault == "thread":
        raise SystemExit
    report(f"done {len(deliveries)}")


def classify(_error: BaseException) -> Failure:
    return Failure.RETRY


def await_recovery(stopping: threading.Event) -> bool:
    if fault == "database":
        report("waiting")
        stopping.wait()
    return fault == "database"


publisher = Publisher(url)
broker = HoldfastBroker(url, publisher=publisher, classify=classify, await_recovery=await_recovery)
broker.declare_batch_actor(queue_name="escrow.hold", actor_name="hold_funds", handle=handle, external=False)
if fault == "storm":

    def release(_deliveries: Sequence[Delivery]) -> None:
        report("releasing")
        threading.Event().wait()

    broker.declare_batch_actor(
        queue_name="escrow.release",
        actor_name="release_hold",
        handle=release,
        external=False,
        low_priority=True,
    )
if fault == "worker":
    import dramatiq.worker

    def die(_self: object, _message: object) -> None:
        raise RuntimeError("a thread that ends where nothing catches it")

    dramatiq.worker.WorkerThread.process_message = die
if fault == "consumer":
    import dramatiq.worker

    def end(_self: object) -> None:
        return

    dramatiq.worker.ConsumerThread.run = end
if fault == "hung":
    broker_module.STUCK_BATCH_SECONDS = runner.HUNG_SECONDS = 0.5


def main(running):
    running.drain_seconds = 2.0
    running.resources.callback(publisher.close)
    supervisor.run(running, broker, threads=2, live=lambda: broker.stalled)


sys.exit(runner.run_process("test", main))
