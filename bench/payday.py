"""A payday: the schedules of many sellers fall due at once."""

import json
import os
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

from installed import Holdfast, running_holdfast
from lifecycle import System, await_releases
from measuring import MeasurementFailed, Stopwatch
from sqlalchemy import text

from banks.publishing import BankEvent, sign_events
from clients import CURRENCY, SHOP, credit_of, make_order
from infra.crypto.sealed import seal
from infra.files import read_json_object

_PASSWORD = "a seller's pass phrase"  # noqa: S105 - of invented sellers
_ACCOUNT = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "A Seller"}
# Preparing a seller costs two hashes. The payday itself costs none.
CHEAP_HASHES = {"HOLDFAST_ARGON2_MEMORY_KIB": "8", "HOLDFAST_ARGON2_ITERATIONS": "1"}
_AT_ONCE = 1_000
# A worker reports nothing until a slow bank has answered its whole batch.
_PATIENCE_SECONDS = 600
_PAID = "SELECT sum(amount_minor) FROM withdrawals WHERE seller_id = ANY(:sellers) AND state = 'accepted'"


@dataclass(frozen=True, slots=True)
class Payday:
    """From the scheduler's first look to the last `payout.settled`; CPU of all processes and servers."""

    payouts: int
    per_second: float
    cpu_ms: float


def measure_paydays(*, sizes: Sequence[int]) -> list[Payday]:
    """Measure one payday of each size, each with new sellers, in one installation."""
    paydays = []
    with running_holdfast(**CHEAP_HASHES) as holdfast:
        offer_schedules(holdfast)
        for day, size in enumerate(sizes):
            with prepared_payday(holdfast, [f"p{day}-{n}" for n in range(size)]) as pay:
                paydays.append(pay())
    return paydays


def offer_schedules(holdfast: Holdfast) -> None:
    holdfast.installation.run_command("shop", "page", "enable", SHOP, "--name", "Bench")
    holdfast.installation.run_command("shop", "update", SHOP, "--scheduled-payouts")


@contextmanager
def prepared_payday(holdfast: Holdfast, sellers: Sequence[str]) -> Iterator[Callable[[], Payday]]:
    """Give new sellers money and a schedule; yield the function that starts and measures their payday."""
    system = holdfast.system
    keys = json.loads(holdfast.installation.run_command("keys", "public", "--json"))["keys"]
    jwk = next(key for key in keys if key["use"] == "enc")
    scheduler = read_json_object(holdfast.installation.folders.state)["processes"]["sellers.1"]["pid"]
    # A new schedule runs at once. The scheduler sleeps until all are set, and then looks without delay.
    os.kill(scheduler, signal.SIGSTOP)
    try:
        released_minor = sum(
            _prepare(system, sellers[start : start + _AT_ONCE], jwk)
            for start in range(0, len(sellers), _AT_ONCE)
        )
        system.catch_up()
        system.answers.clear()
        yield partial(_measure, holdfast, sellers, scheduler, released_minor)
    finally:
        os.kill(scheduler, signal.SIGCONT)


def _measure(holdfast: Holdfast, sellers: Sequence[str], scheduler: int, released_minor: int) -> Payday:
    stopwatch = Stopwatch(holdfast.system.pids)
    os.kill(scheduler, signal.SIGCONT)
    holdfast.system.answers.wait_for("payout.settled", len(sellers), patience_seconds=_PATIENCE_SECONDS)
    seconds, cpu = stopwatch.seconds(), stopwatch.cpu_seconds()
    with holdfast.owner.connect() as connection:
        paid_minor = connection.scalar(text(_PAID), {"sellers": list(sellers)})
    if paid_minor != released_minor:
        raise MeasurementFailed(f"the schedules paid {paid_minor} of {released_minor} minor units")
    del cpu["clients"]
    return Payday(len(sellers), len(sellers) / seconds, sum(cpu.values()) / len(sellers) * 1000)


def _prepare(system: System, sellers: Sequence[str], jwk: dict[str, Any]) -> int:
    """Enrol sellers, release an order to each and set their schedules; return the released sum."""
    account = {"destination_id": "d-1"}
    _request(system, "seller.enrolled", sellers, account, {"destination": _ACCOUNT}, jwk=jwk)
    orders = [make_order(seller) for seller in sellers]
    system.shop.publish("order.paid", orders, batch_size=100)
    system.bank.publish("bank.credited", [credit_of(order) for order in orders], batch_size=100)
    await_releases(system.answers, orders)
    terms = {"schedule_id": "sch-1", "currency": CURRENCY, "interval": "daily"}
    _request(system, "seller.schedule_set", sellers, account | terms, {}, jwk=jwk)
    return sum(order["amount"] for order in orders)


def _request(
    system: System,
    type_: str,
    sellers: Sequence[str],
    fields: dict[str, Any],
    secrets: dict[str, Any],
    *,
    jwk: dict[str, Any],
) -> None:
    """Send each seller's request with its password, and wait until all are accepted."""
    shop, answers, now = system.shop, system.answers, datetime.now(UTC)
    messages = []
    for seller in sellers:
        event_id, data = f"{type_}-{seller}", {"seller_id": seller, **fields}
        inside = {**data, **secrets, "password": _PASSWORD, "shop_id": SHOP, "event_id": event_id}
        event = BankEvent(event_id, type_, now.isoformat(), data | {"sealed": seal(inside, jwk)})
        messages.append(sign_events([event], shop.source, shop.key, now))
    answers.clear()
    shop.send(messages)
    answers.wait_for("seller.accepted", len(sellers))
