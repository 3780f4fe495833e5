"""Runs the bank: HTTP on loopback, a clock for scheduled settlements and returns, a statement line feed."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from banks.keys import public_key, read_signing_key
from banks.publishing import EventPublisher
from banks.serving import Address, serve
from banks.simulated.app import create_app
from banks.simulated.book import Book
from banks.simulated.journal import Journal
from banks.simulated.statements import SOURCE
from banks.startup_errors import CannotStart
from infra.rabbitmq.publisher import Publisher
from infra.runner import Runner, run_process

LOOPBACK = "127.0.0.1"
_LOOPBACK_NAMES = frozenset({LOOPBACK, "localhost", "::1"})


@dataclass(frozen=True, slots=True)
class BankSettings:
    """The bank's listen address, broker URL and persistent files."""

    host: str
    port: int
    broker_url: str
    journal_folder: Path
    key_file: Path


def bank_settings(environment: Mapping[str, str]) -> BankSettings:
    """
    Read the bank's settings.

    Raises:
        CannotStart: names the variable that is missing or wrong.
    """

    def needed(name: str) -> str:
        if not environment.get(name):
            raise CannotStart(f"the simulated bank needs {name}")
        return environment[name]

    if environment.get("HOLDFAST_ENVIRONMENT") == "production":
        raise CannotStart("the simulated bank does not run when HOLDFAST_ENVIRONMENT is production")
    url = urlsplit(needed("HOLDFAST_BANK_URL"))
    try:
        host = url.hostname
        port = url.port
    except ValueError:
        host = None
        port = None
    if url.scheme != "http" or host not in _LOOPBACK_NAMES or port is None:
        raise CannotStart("HOLDFAST_BANK_URL must be http://127.0.0.1:<port> for the simulated bank")
    return BankSettings(
        host=str(host),
        port=port,
        broker_url=needed("HOLDFAST_BROKER_URL"),
        journal_folder=Path(needed("SIMULATED_BANK_JOURNAL")),
        key_file=Path(needed("SIMULATED_BANK_KEY_FILE")),
    )


def run_from_environment() -> int:
    """Run the bank that `os.environ` describes; return the exit code."""
    return run_process("simulated bank", _run)


def _run(runner: Runner) -> None:
    """
    Run until the process stops.

    Raises:
        CannotStart: the key or the journal is missing, damaged or in use.
    """
    settings = bank_settings(os.environ)
    key = read_signing_key(settings.key_file)
    book = Book(Journal(settings.journal_folder))
    publisher = Publisher(settings.broker_url, name="simulated-bank")

    def wake() -> None:
        book.wake()
        publisher.close()

    serve(
        runner,
        Address(settings.host, settings.port),
        create_app(
            book, public_key=public_key(key), on_failure=lambda: runner.fail("the journal cannot be written")
        ),
        {"clock": book.run_clock, "statement-feed": EventPublisher(book, publisher, key, SOURCE).run},
        wake=wake,
    )
