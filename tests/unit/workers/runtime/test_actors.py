"""The workers together consume every queue and command, under the released actor names."""

import base64
import re
from fnmatch import filter as matching
from importlib import import_module
from pathlib import Path

import pytest

from infra.postgres.engine import create_database_engine
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import WORK_QUEUES
from infra.settings import load_settings
from schemas.outgoing import OUTGOING
from tests.workflow_support.table_owners import OWNERS
from workers.escrow import worker as escrow
from workers.messages import COMMANDS
from workers.payment import bank_events
from workers.payment import worker as payment
from workers.payout import worker as payout
from workers.query import worker as query
from workers.runtime.process import WorkerProcess, assemble

# Messages of earlier releases wait in these queues, and metrics carry these names.
EVENT_ACTORS = {
    "payment.intake": "order_paid",
    "payment.bank": "bank_credited",
    "escrow.dispute": "recourse_asked",
    "payout.withdrawal": "withdrawal_requested",
    "payout.seller": "seller_changed",
    "query.question": "question_asked",
}
COMMAND_QUEUES = {
    "hold_funds": "escrow.hold",
    "release_hold": "escrow.release",
    "settle_claims": "escrow.release",
    "update_cases": "escrow.release",
    "expire_orders": "escrow.release",
    "match_credits": "payment.match",
    "apply_settlements": "payment.match",
    "check_password": "payout.password",
}
POOLS = {"payment": (payment, bank_events), "escrow": (escrow,), "payout": (payout,)}


def new_process():
    """A process without actors; nothing connects."""
    settings = load_settings(
        broker_url="amqp://nobody:nothing@127.0.0.1:1/",
        database_url="postgresql://nobody@127.0.0.1:1/none",
        bank_url="http://127.0.0.1:1",
        encryption_key=base64.b64encode(bytes(range(32))).decode(),
    )
    engine = create_database_engine(settings, application_name="test")
    return assemble(settings, engine, Publisher(str(settings.broker_url)))


@pytest.fixture(scope="module")
def broker():
    """The broker of a process that declares every actor."""
    process = new_process()
    for worker in (payment, bank_events, escrow, payout, query):
        worker.declare_actors(process)
    return process.broker


def actor_for(broker, queue, type_):
    return broker.choose_actor(Delivery(queue, "", "", b"", type=type_))


def test_every_work_queue_is_consumed(broker):
    assert broker.queues == set(WORK_QUEUES)


def test_inbound_queue_has_one_actor_regardless_of_message_type(broker):
    assert {queue: actor_for(broker, queue, "hold_funds") for queue in EVENT_ACTORS} == EVENT_ACTORS


def test_every_command_on_its_queue_reaches_the_actor_of_the_same_name(broker):
    chosen = {name: actor_for(broker, COMMAND_QUEUES.get(name, "payout.bank"), name) for name in COMMANDS}
    assert chosen == {name: name for name in COMMANDS}


@pytest.mark.parametrize("pool", POOLS)
def test_a_pools_docstring_lists_its_queues_and_actors(pool, monkeypatch):
    declared = []
    declare = WorkerProcess.declare

    def record(process, actor, *args, **kwargs):
        declared.append((actor.queue, actor.fn.__name__))
        declare(process, actor, *args, **kwargs)

    monkeypatch.setattr(WorkerProcess, "declare", record)
    process = new_process()
    for worker in POOLS[pool]:
        worker.declare_actors(process)
    listed = re.findall(r"^ +(\w+\.\w+) +(\w+) ", import_module(f"workers.{pool}").__doc__, re.MULTILINE)
    assert sorted(listed) == sorted(declared)


@pytest.mark.parametrize("pool", POOLS)
def test_pool_docstring_lists_its_tables_and_only_existing_events_and_files(pool):
    package = import_module(f"workers.{pool}")
    rows = re.findall(r"^ +([\w/]+/) +(.+)", package.__doc__, re.MULTILINE)
    assert {(f"workers/{pool}/{folder}", table) for folder, tables in rows for table in tables.split()} == {
        (owner, table)
        for owner, tables in OWNERS.items()
        for table in tables.split()
        if owner.startswith(f"workers/{pool}/")
    }
    events = re.findall(r"`(.+?)`", package.__doc__.partition("Emits:")[2].partition("\n\n")[0])
    files = re.findall(r"`(\S+\.py)`", package.__doc__)
    assert {bool(matching(OUTGOING, event)) for event in events} == {True}
    assert {(Path(package.__file__).parent / file).exists() for file in files} == {True}


@pytest.mark.parametrize(
    ("heading", "folder"),
    [("The workers", "workers"), ("The read model", "workers/query"), ("The back office", "holdfast/office")],
)
def test_the_architecture_page_names_every_folder_of_the_workers(heading, folder):
    checkout = Path(__file__).parents[4]
    page = (checkout / "docs/internals/architecture.md").read_text()
    section = page.partition(f"### {heading}\n")[2].partition("\n#")[0]
    folders = {path.parent.name for path in checkout.glob(f"{folder}/*/__init__.py")}
    assert set(re.findall(r"^\| `(\w+)/` \|", section, re.MULTILINE)) == folders
