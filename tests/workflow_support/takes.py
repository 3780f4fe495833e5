"""Operators who download payment files for manual upload (a "take"), from a connector without its threads."""

import re
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import banks.iso20022
from accounting.actions.disclosure import ReplyKey
from banks.iso20022.profile import read_profile
from banks.iso20022.server import watch_journal
from holdfast.office.bank.files.commands import ResolveBankFile
from holdfast.office.bank.files.take_commands import TakePayments
from holdfast.office.bank.taking import SentRequest
from tests.workflow_support.commands import execute
from tests.workflow_support.iso_connector import PROFILE, Connector

PROFILE_BY_HAND = PROFILE.replace("every_seconds = 1\n", "").replace("[bank]\n", "[bank]\nby_hand = true\n")
TAKE_PLACES = [
    place
    for path in sorted(Path(banks.iso20022.__path__[0]).rglob("*.py"))
    for place in re.findall(r'failpoint\("(takes: [^"]+)"\)', path.read_text())
]


def switch(connector, *, by_hand, **payments):
    """Restart the connector with or without `bank.by_hand`, and with these keys of `[payments]`."""
    profile = connector.profile
    payments["every_seconds"] = None if by_hand else 1
    connector.restart(
        bank=profile.bank.model_copy(update={"by_hand": by_hand}),
        payments=profile.payments.model_copy(update=payments),
    )
    watch_journal(connector.engine, connector.profile, connector.vault)


def ask(harness, operator="ada", command=None):
    """Leave a request for the connector, by default to take the waiting payments."""
    key = ReplyKey()
    request = (command or TakePayments()).model_copy(update={"reply_key": key.public})
    execute(harness, request, operator=operator)
    return SentRequest(key, None, time.monotonic())


def downloads(harness, sent):
    """Return the `Download`s that the connector has produced for a request."""
    with harness.engine.connect() as connection:
        return [sent.open_file(connection, file) for file in sent.files(connection)]


def problem_of(harness, sent):
    with harness.engine.connect() as connection:
        return sent.progress(connection).problem


def take(harness, connector, operator="ada"):
    """Ask, let the connector answer, and return the `Download`s."""
    sent = ask(harness, operator)
    connector.write()
    return downloads(harness, sent)


def payments_in(files):
    """Return the end-to-end ids in these `Download`s, sorted."""
    return sorted(name for file in files for name in re.findall("<EndToEndId>(.*?)<", file.content))


def resolve(harness, file, outcome):
    execute(harness, ResolveBankFile(file=file, outcome=outcome, evidence="the portal's list of orders"))


def unknown_files(connector):
    return connector.query("SELECT message_id FROM connector.payment_files WHERE upload_stage = 'unknown'")


@contextmanager
def answering(connector):
    """Run the connector's loop for payments in a thread."""
    stopping = threading.Event()

    def run():
        while not stopping.wait(0.05):
            connector.write()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()


@contextmanager
def connector_by_hand(engine, folder):
    """Yield a connector with `bank.by_hand` that has recorded its mode, and has its folders in `folder`."""
    (folder / "bank.toml").write_text(PROFILE_BY_HAND)
    connector = Connector(engine, read_profile(folder / "bank.toml"))
    connector.empty_journal()
    watch_journal(engine, connector.profile, connector.vault)
    try:
        yield connector
    finally:
        connector.kept.close()
        connector.execute("DELETE FROM connector.calendars")
