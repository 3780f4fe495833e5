"""Check that the bank responds, and that the connector exchanges files with it."""

from collections.abc import Iterator
from datetime import UTC, datetime

from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from banks.iso20022.payments.file_store import find_exchange
from holdfast.doctor.diagnosis import Diagnosis, engine_of, settings_of
from holdfast.doctor.environment import ASK_ADMINISTRATOR, is_operator, not_set
from workers.payout.bank import BankUnavailable, HttpBank


def check_bank() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.NOTHING)
    if settings is None:
        return
    if settings.bank_url is None:
        if is_operator():
            yield not_set("bank", "bank_url", ASK_ADMINISTRATOR)
        else:
            yield Diagnosis(
                "bank", False, "payouts need a bank, and this shell names none", "set HOLDFAST_BANK_URL"
            )
        return
    place = f"{settings.bank_url.host}:{settings.bank_url.port}"
    bank = HttpBank(str(settings.bank_url), timeout_s=settings.bank_timeout_seconds)
    try:
        bank.returns_after(0, 1)
    except BankUnavailable as error:
        yield Diagnosis("bank", False, f"{place}: {error}", "start it, or check HOLDFAST_BANK_URL")
    else:
        yield Diagnosis("bank", True, f"reachable at {place}")
        health = bank.health()
        if health.last_login_at is not None:
            yield Diagnosis("bank", True, f"last SFTP login: {_time(health.last_login_at)}")
        for task, cause in sorted(health.failing.items()):
            remedy = "see 'The connector is failing' in the runbook"
            yield Diagnosis("bank", True, f"the task `{task}` fails: {cause}", remedy)
    finally:
        bank.close()


def check_bank_files() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return
    try:
        with engine_of(settings) as engine, engine.connect() as connection:
            found = find_exchange(connection)
    except SQLAlchemyError:
        # The database check reports an outage, and a worker's login may not read the journal.
        return
    if found is None:
        return
    name = "bank files"
    yield Diagnosis(
        name, True, f"last sent: {_time(found.sent_at)}; last received: {_time(found.received_at)}"
    )
    if found.unfiled_payments:
        yield Diagnosis(name, True, f"payments that wait for a file: {found.unfiled_payments}")
    for files, state, remedy in (
        (found.waiting_files, "not uploaded yet", "see `holdfast bank files list`"),
        (found.unknown_files, "outcome unknown", "ask the bank, then run `holdfast bank files resolve`"),
    ):
        if files:
            more = f" and {len(files) - 1} more" if files[1:] else ""
            yield Diagnosis(name, True, f"{state}: {files[0]}{more}", remedy)


def _time(at: datetime | None) -> str:
    return "never" if at is None else f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
