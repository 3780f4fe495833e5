"""Measures a camt.053 statement's path through the ISO 20022 connector, up to the holds' release."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial
from typing import Any

from installed import REAL_DAYS, Holdfast, running_holdfast
from lifecycle import await_releases
from measuring import Figures, MeasurementFailed, Stopwatch
from sqlalchemy import text

from clients import CURRENCY, Order, credit_of, make_order
from holdfast.sandbox.private_bank import BANK_ID
from holdfast.sandbox.process_states import BANK_PROCESS
from holdfast.sandbox.variables import CONNECTOR_VARIABLE
from infra.files import read_json_object

# The account of the profile that `make up` writes.
_ACCOUNT = "NL41MOCK0000000001"
_BATCH_SIZE = 100
_AT_ONCE = 5_000
_WITH_CONNECTOR = {CONNECTOR_VARIABLE: "iso20022"}
# A round takes most of a minute for each commit.
_MAX_ROUNDS = 3


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement's timings: seconds from its arrival to the last `order.funded` and `hold.released`."""

    entries: int
    unmatched: int
    funded_seconds: float
    released_seconds: float
    warnings: Counter[str]


class _Account:
    """The bank account, which gets one statement for each of `days` days, up to today."""

    def __init__(self, holdfast: Holdfast, *, days: int) -> None:
        self._folder = holdfast.installation.bank_folder
        self._day = datetime.now(UTC).date() - timedelta(days=days)
        self._sequence = 0
        self._balance_minor = 0
        terms = ("--currency", CURRENCY, "--purpose", "clients", "--opening=0", f"--as-of={self._day}")
        holdfast.run_approved("bank", "account", "add", BANK_ID, _ACCOUNT, *terms, "--why", "benchmark")

    def deliver_statement(self, orders: Sequence[Order]) -> None:
        """Put the next day's statement, which pays these orders, into the connector's incoming folder."""
        self._day += timedelta(days=1)
        self._sequence += 1
        content = _camt_053(orders, self._day, sequence=self._sequence, opening_minor=self._balance_minor)
        self._balance_minor += sum(order["amount"] for order in orders)
        path = self._folder / f"statement-{self._sequence}.xml"
        path.write_text(content)
        path.move_into(self._folder / "in")


def measure_statement(*, entries: int, unmatched: int) -> Statement:
    """Hold `entries` orders, put `unmatched` other credits into suspense, then deliver the statement."""
    with running_holdfast(**_WITH_CONNECTOR) as holdfast:
        account = _Account(holdfast, days=1)
        fill_suspense(holdfast, [credit_of(make_order()) for _ in range(unmatched)])
        orders = _hold_orders(holdfast, entries)
        account.deliver_statement(orders)
        stopwatch = Stopwatch({})
        holdfast.system.answers.wait_for("order.funded", entries)
        funded_seconds = stopwatch.seconds()
        await_releases(holdfast.system.answers, orders)
        return Statement(entries, unmatched, funded_seconds, stopwatch.seconds(), holdfast.warnings())


def connector_steps(*, entries: int, rounds: int) -> Iterator[tuple[str, Callable[[], Figures]]]:
    """Yield a step for each round, in which a statement funds `entries` orders."""
    rounds = min(rounds, _MAX_ROUNDS)
    # With real days no hold is released during the other commit's turn.
    with running_holdfast(**_WITH_CONNECTOR, **REAL_DAYS) as holdfast:
        account = _Account(holdfast, days=rounds)
        for _ in range(rounds):
            yield f"{entries:,} entries", partial(_fund_by_statement, holdfast, account, entries)


def _fund_by_statement(holdfast: Holdfast, account: _Account, entries: int) -> Figures:
    answers = holdfast.system.answers
    connector = read_json_object(holdfast.installation.folders.state)["processes"][f"{BANK_PROCESS}.1"]
    account.deliver_statement(_hold_orders(holdfast, entries))
    stopwatch = Stopwatch({"connector": connector["pid"]})
    answers.wait_for("order.funded", 1)
    first_seconds = stopwatch.seconds()
    answers.wait_for("order.funded", entries)
    figures = {
        "the connector's CPU, s": stopwatch.cpu_seconds()["connector"],
        "to the first `order.funded`, s": first_seconds,
        "to the last `order.funded`, s": stopwatch.seconds(),
    }
    holdfast.system.catch_up()
    return figures


def _hold_orders(holdfast: Holdfast, count: int) -> list[Order]:
    system = holdfast.system
    system.answers.clear()
    orders = [make_order() for _ in range(count)]
    system.shop.publish("order.paid", orders, batch_size=_BATCH_SIZE)
    system.answers.wait_for("order.held", count)
    system.catch_up()
    return orders


def fill_suspense(holdfast: Holdfast, unmatched: Sequence[dict[str, Any]]) -> None:
    """Publish the installation's first credits without an order, and wait until they are booked."""
    booked = text("SELECT count(*) FROM bank_credits WHERE payment_id IS NULL")
    for start in range(0, len(unmatched), _AT_ONCE):
        credits_ = unmatched[start : start + _AT_ONCE]
        holdfast.system.bank.publish("bank.credited", credits_, batch_size=_BATCH_SIZE)
        stopwatch = Stopwatch({})
        with holdfast.owner.connect() as connection:
            while connection.scalar(booked) < start + len(credits_):
                if stopwatch.seconds() > 90:  # noqa: PLR2004 - as long as for any other step
                    raise MeasurementFailed("the unmatched credits are not being booked")
                connection.execute(text("SELECT pg_sleep(0.2)"))


def _camt_053(orders: Sequence[Order], day: date, *, sequence: int, opening_minor: int) -> str:
    def amount(minor: int) -> str:
        return f'<Amt Ccy="{CURRENCY}">{minor // 100}.{minor % 100:02}</Amt><CdtDbtInd>CRDT</CdtDbtInd>'

    def balance(code: str, minor: int) -> str:
        kind = f"<Tp><CdOrPrtry><Cd>{code}</Cd></CdOrPrtry></Tp>"
        return f"<Bal>{kind}{amount(minor)}<Dt><Dt>{day}</Dt></Dt></Bal>"

    entries = "\n".join(
        f"<Ntry>{amount(order['amount'])}<Sts><Cd>BOOK</Cd></Sts><BookgDt><Dt>{day}</Dt></BookgDt>"
        f"<AcctSvcrRef>{order['order_id']}</AcctSvcrRef><BkTxCd><Domn><Cd>PMNT</Cd>"
        "<Fmly><Cd>RCDT</Cd><SubFmlyCd>ESCT</SubFmlyCd></Fmly></Domn></BkTxCd><NtryDtls><TxDtls>"
        "<Refs><EndToEndId>NOTPROVIDED</EndToEndId></Refs><RltdPties><Dbtr><Pty><Nm>A Buyer</Nm></Pty></Dbtr>"
        "<DbtrAcct><Id><IBAN>DE89370400440532013000</IBAN></Id></DbtrAcct></RltdPties>"
        f"<RmtInf><Strd><CdtrRefInf><Ref>{order['bank_reference']}</Ref></CdtrRefInf></Strd></RmtInf>"
        "</TxDtls></NtryDtls></Ntry>"
        for order in orders
    )
    closing_minor = opening_minor + sum(order["amount"] for order in orders)
    created = f"<CreDtTm>{day}T00:00:00Z</CreDtTm>"
    return (
        '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.08"><BkToCstmrStmt>'
        f"<GrpHdr><MsgId>M-{sequence}</MsgId>{created}</GrpHdr>"
        f"<Stmt><Id>S-{sequence}</Id><ElctrncSeqNb>{sequence}</ElctrncSeqNb>"
        f"{created}<Acct><Id><IBAN>{_ACCOUNT}</IBAN></Id><Ccy>{CURRENCY}</Ccy></Acct>"
        f"{balance('OPBD', opening_minor)}{balance('CLBD', closing_minor)}\n"
        f"{entries}</Stmt></BkToCstmrStmt></Document>"
    )
