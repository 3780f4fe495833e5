"""
Have the connector compare each open transfer with the payment that it has recalled under the same id.

Suppose a restore loses seller A's paid withdrawal `w-1` of 900.00, and the shop then sends `w-1` for seller
B. Both have one end-to-end id, so only the account in the payment file shows that B was not paid. Such a
transfer never settles, and payouts are paused until operators have resolved it.
"""

import threading
import time
from contextlib import suppress
from typing import Any

import structlog
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.crypto.encryption import DecryptionFailed
from infra.observability.metrics import BANK_DISCREPANCIES
from infra.postgres.engine import read_now
from infra.postgres.polling import poll
from ledger.states import OPEN_STATES, TransferState
from workers.payout.bank_reports.handlers import LIFE_CYCLES
from workers.payout.instructions import BankStatus
from workers.payout.pauses.store import pause_all
from workers.payout.transfers.decisions import InstructionUpdate
from workers.payout.transfers.life_cycle import Discrepancy, LifeCycle, TransferTools
from workers.payout.transfers.payee_store import find_recalled_payments

log = structlog.get_logger(__name__)

_PAUSE_SECONDS = 1.0
_LONGEST_PAUSE_SECONDS = 30.0
_OTHER_ACCOUNT = "the payment with this id went to another account"
_NOT_AT_BANK = frozenset({BankStatus.UNKNOWN, BankStatus.NEVER_SEEN, BankStatus.REFUSED})


def keep_comparing_payees(engine: Engine, tools: TransferTools, stopping: threading.Event) -> None:
    """Compare about every second, until the process stops."""
    pause_seconds = _PAUSE_SECONDS
    while not stopping.wait(pause_seconds):
        began = time.monotonic()
        # Other components report the outage.
        with suppress(SQLAlchemyError):
            compare_payees(engine, tools)
        # A round reads every recalled payment that no request has met: all of them, in a rebuilt journal.
        round_seconds = time.monotonic() - began
        wanted_seconds = max(_PAUSE_SECONDS, 20 * round_seconds)
        pause_seconds = min(wanted_seconds, _LONGEST_PAUSE_SECONDS)


def compare_payees(engine: Engine, tools: TransferTools) -> None:
    """Make the comparisons that are due, and act on each mismatch. Several processes may do so at once."""
    recalled = [payment for payment in poll(engine, find_recalled_payments) if payment.is_open]
    if due := [payment.end_to_end_id for payment in recalled if not payment.differs]:
        for life in LIFE_CYCLES:
            _repeat_requests(engine, life, due, tools)
        recalled = [payment for payment in poll(engine, find_recalled_payments) if payment.is_open]
    if differing := [payment.end_to_end_id for payment in recalled if payment.differs]:
        with engine.begin() as connection:
            pause_all(connection, why="a lost payment went to another account; see `recover report`")
        for life in LIFE_CYCLES:
            _doubt(engine, life, differing)


def _repeat_requests(engine: Engine, life: LifeCycle[Any], ids: list[str], tools: TransferTools) -> None:
    with engine.begin() as connection:
        rows = life.lock(connection, life.table.find_keys(connection, ids).values())
    for row in rows:
        # The request has not passed the gate, so it may only go to a bank that has the payment already.
        if tools.bank.find(row.end_to_end_id).status not in _NOT_AT_BANK:
            # `recover report` goes on listing the transfer.
            with suppress(DecryptionFailed):
                tools.bank.submit(life.instruct(row, tools))


def _doubt(engine: Engine, life: LifeCycle[Any], ids: list[str]) -> None:
    """Let operators resolve the transfers. One that was not submitted counts as refused."""
    with engine.begin() as connection:
        locked = life.lock(connection, life.table.find_keys(connection, ids).values())
        rows = [row for row in locked if row.state in OPEN_STATES and not row.is_doubted]
        marks = [
            InstructionUpdate(
                row.key,
                TransferState.SENDING if row.state is TransferState.READY else row.state,
                detail=_OTHER_ACCOUNT,
                refused=row.state is TransferState.READY or None,
                doubted=True,
                cash_account=row.cash_account,
            )
            for row in rows
        ]
        if marks:
            life.table.mark(connection, marks, read_now(connection))
    for row in rows:
        BANK_DISCREPANCIES.labels(what=Discrepancy.AMOUNT_MISMATCH).inc()
        log.critical("bank_paid_another_account", end_to_end_id=row.end_to_end_id)
