"""Runs the baseline escrow (`orm_books`) on a task framework, with servers configured like Holdfast's."""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pika
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from installed import FOLDER, KEPT_LOGS, clean_environment
from lifecycle import System, warm_up
from measuring import MeasurementFailed, server_pids

from clients import CURRENCY, PROTECTION_SECONDS, SELLERS, SHOP, SHOP_QUEUE, Sender, reading
from holdfast.sandbox.env_files import programs
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from holdfast.sandbox.services import Services, start_services
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.messages import Outgoing

ORM_BASELINE = "Dramatiq and ORM"
MODULES = {ORM_BASELINE: "on_dramatiq", "Celery and ORM": "on_celery", "DBOS and ORM": "on_dbos"}
_DATABASE = "baseline"
_READY_SECONDS = 120.0


@contextmanager
def running_baseline(name: str) -> Iterator[System]:
    """Start and warm up a baseline and its servers; afterwards delete everything except its log."""
    rabbitmq, postgres = PrivateRabbitMQ(FOLDER / "rabbitmq"), PrivatePostgres(FOLDER / "postgres")
    services = Services(rabbitmq, postgres)
    key = Ed25519PrivateKey.generate()
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, FOLDER, ignore_errors=True)
        stack.callback(services.discard)
        start_services(services)
        postgres.create_database(_DATABASE)
        with BrokerConnection(pika.URLParameters(rabbitmq.url())) as connection:
            connection.channel().queue_declare(SHOP_QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
        framework = _load(
            MODULES[name],
            broker_url=rabbitmq.url(),
            database_url=postgres.url(_DATABASE).replace("postgresql:", "postgresql+psycopg:", 1),
            public_key=key.public_key().public_bytes_raw().hex(),
        )

        def send(messages: Sequence[Outgoing]) -> None:
            for message in messages:
                framework.enqueue(dict(message.headers), message.body.decode())

        system = System(
            name=name,
            shop=Sender(f"/shops/{SHOP}", key, send),
            bank=Sender("/banks/bench", key, send),
            answers=stack.enter_context(reading(rabbitmq.url())),
            pids={"workers": stack.enter_context(_running_workers(framework)), **server_pids(FOLDER)},
        )
        warm_up(system)
        yield system


def _load(module: str, **settings: str) -> ModuleType:
    """Import a framework's module, which reads its settings from the environment, and create the tables."""
    shared = {"shop_queue": SHOP_QUEUE, "protection_seconds": PROTECTION_SECONDS}
    os.environ["BENCH_BASELINE"] = json.dumps(settings | shared)
    # Import both again: the previous baseline's copies are configured for other servers.
    for name in ("orm_books", module):
        sys.modules.pop(name, None)
    import_module("orm_books").create_schema([f"s-{number}" for number in range(SELLERS)], CURRENCY)
    return import_module(module)


@contextmanager
def _running_workers(framework: ModuleType) -> Iterator[int]:
    program, *arguments = framework.COMMAND
    KEPT_LOGS.mkdir(parents=True, exist_ok=True)
    log = KEPT_LOGS / f"{framework.__name__}.log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [programs() / program, *arguments],
            cwd=Path(__file__).parent,
            env=clean_environment(),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        deadline = time.monotonic() + _READY_SECONDS
        while "ready" not in log.read_text(errors="replace"):
            if process.poll() is not None or time.monotonic() > deadline:
                raise MeasurementFailed(f"{program} did not start, see {log}")
            time.sleep(0.1)
        yield process.pid
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
