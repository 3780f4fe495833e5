"""Measures a camt.053 statement's path through the ISO 20022 connector, up to the holds' release."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import Any

from installed import Holdfast, running_holdfast
from lifecycle import await_releases
from measuring import MeasurementFailed, Stopwatch
from sqlalchemy import text

from clients import CURRENCY, Order, credit_of, make_order
from holdfast.sandbox.private_bank import BANK_ID
from holdfast.sandbox.variables import CONNECTOR_VARIABLE

# The account of the profile that `make up` writes.
_ACCOUNT = "NL41MOCK0000000001"
_BATCH_SIZE = 100
_AT_ONCE = 5_000


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement's timings: seconds from its arrival to the last `order.funded` and `hold.released`."""

    entries: int
    unmatched: int
    funded_seconds: float
    released_seconds: float
    warnings: Counter[str]


def measure_statement(*, entries: int, unmatched: int) -> Statement:
    """Hold `entries` orders, put `unmatched` other credits into suspense, then deliver the statement."""
    day = datetime.now(UTC).date()
    with running_holdfast(**{CONNECTOR_VARIABLE: "iso20022"}) as holdfast:
        system, folder = holdfast.system, holdfast.installation.bank_folder
        _register_account(holdfast, as_of=day - timedelta(days=1))
        fill_suspense(holdfast, [credit_of(make_order()) for _ in range(unmatched)])
        system.answers.clear()
        orders = [make_order() for _ in range(entries)]
        system.shop.publish("order.paid", orders, batch_size=_BATCH_SIZE)
        system.answers.wait_for("order.held", entries)
        system.catch_up()
        (folder / "statement.xml").write_text(_camt_053(orders, day), encoding="utf-8")
        stopwatch = Stopwatch({})
        (folder / "statement.xml").rename(folder / "in" / "statement.xml")
        system.answers.wait_for("order.funded", entries)
        funded_seconds = stopwatch.seconds()
        await_releases(system.answers, orders)
        return Statement(entries, unmatched, funded_seconds, stopwatch.seconds(), holdfast.warnings())


def _register_account(holdfast: Holdfast, *, as_of: date) -> None:
    terms = ("--currency", CURRENCY, "--purpose", "clients", "--opening=0", f"--as-of={as_of}")
    holdfast.run_approved("bank", "account", "add", BANK_ID, _ACCOUNT, *terms, "--why", "benchmark")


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


def _camt_053(orders: Sequence[Order], day: date) -> str:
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
    created = f"<CreDtTm>{day}T00:00:00Z</CreDtTm>"
    return (
        '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.08"><BkToCstmrStmt>'
        f"<GrpHdr><MsgId>M-1</MsgId>{created}</GrpHdr><Stmt><Id>S-1</Id><ElctrncSeqNb>1</ElctrncSeqNb>"
        f"{created}<Acct><Id><IBAN>{_ACCOUNT}</IBAN></Id><Ccy>{CURRENCY}</Ccy></Acct>"
        f"{balance('OPBD', 0)}{balance('CLBD', sum(order['amount'] for order in orders))}\n"
        f"{entries}</Stmt></BkToCstmrStmt></Document>"
    )
