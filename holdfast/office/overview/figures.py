"""
Figures of the whole installation: balances, daily totals, coming releases and processing delays.

The overview shows unpaid orders apart: with 70.00 held for paid orders and 500.00 for unpaid ones, 70.00 is
owed. "Orders that await their credit" is `incoming`, net of the chargebacks that sellers have borne. A card
order that awaits its settlement is held for its seller, but not funded.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.day_close.checks import DayOutcome, sum_opening_balances
from accounting.day_close.store import DayRecord, find_newest_records
from accounting.facts import (
    awaits_delivery_sql,
    is_funded_sql,
    is_open_hold_sql,
    is_unfunded_sql,
    left_of_hold_sql,
)
from accounting.journal.account_statements import final_from
from accounting.reconciliation.opening_store import sum_opening_additions
from accounting.reconciliation.store import find_operating_accounts
from holdfast.monitoring.gauges import COUNT_AT_MOST, GAUGES
from holdfast.office.books.adjustments import find_chargeback_adjustments
from holdfast.office.suspense.lists import SuspenseFilter, find_unpaid_returns, sum_suspense
from infra.postgres.engine import read_now
from ledger.accounts import ASSET_KINDS, AccountKind
from ledger.postings import PostingKind
from workers.query.listing.exports import LATEST

PAST_DAYS: Final = 30
COMING_DAYS: Final = 7

# Minor units by currency and UTC day.
Daily = dict[str, Counter[date]]


@dataclass(frozen=True, slots=True)
class Totals:
    """The ledger's balances in one currency over all shops; minor units."""

    currency: str
    held: int
    available: int
    in_payout: int
    receivable: int
    refundable: int
    suspense: int
    # Net of the chargebacks that sellers have borne, as in the filed trial balance.
    incoming: int
    bank_cash: int
    # The part of `held` whose orders are not funded yet. Nobody is owed it, and it is not at the bank.
    unfunded: int
    # What the accounts' opening balances add to `bank_cash`.
    opening: int
    # The parts of `suspense` that the page Suspense lists: credits less debits, and unpaid returns.
    unmatched: int
    returning: int

    @property
    def unmatched_rows(self) -> int:
        """The rest: the rows of providers' reports that match no order."""
        return self.suspense - self.unmatched - self.returning

    @property
    def cash_at_bank(self) -> int:
        return self.bank_cash + self.opening

    @property
    def held_funded(self) -> int:
        return self.held - self.unfunded

    @property
    def owed_to_sellers(self) -> int:
        return self.held_funded + self.available + self.in_payout


@dataclass(frozen=True, slots=True)
class IncomingParts:
    """
    Parts of the account `incoming` that are too slow to read for every page; minor units by currency.

    New orders and their credits do not change them.
    """

    # In no open hold: it was released before its credit, is to be refunded, or was charged back.
    outside_holds: Counter[str] = field(default_factory=Counter)
    # The chargebacks among that which sellers have borne.
    borne: Counter[str] = field(default_factory=Counter)


def read_totals(connection: Connection, parts: IncomingParts) -> list[Totals]:
    """Return the current balances by currency, from the rollup, the postings since, and recent `parts`."""
    balances: dict[str, Counter[str]] = defaultdict(Counter)
    for row in connection.execute(
        text("SELECT currency, account, sum(net_minor) AS net FROM balance_lines GROUP BY currency, account")
    ):
        balances[row.currency][row.account] = int(-row.net if row.account in ASSET_KINDS else row.net)
    accounts = [name for name in Totals.__slots__ if name in set(AccountKind) - {AccountKind.INCOMING}]
    openings = sum_opening_additions(connection)
    unmatched: Counter[str] = Counter()
    for entries in sum_suspense(connection, SuspenseFilter(has_provider_lines=False)):
        unmatched[entries.currency] += (
            entries.amount_minor if entries.kind == "credit" else -entries.amount_minor
        )
    returning: Counter[str] = Counter()
    for unpaid in find_unpaid_returns(connection):
        returning[unpaid.currency] += unpaid.amount_minor
    totals = []
    for currency, balance in sorted(balances.items()):
        incoming_minor = balance["incoming"] - parts.borne[currency]
        incoming_for_holds_minor = balance["incoming"] - parts.outside_holds[currency]
        unfunded_minor = min(balance["held"], incoming_for_holds_minor)
        totals.append(
            Totals(
                currency,
                **{name: balance[name] for name in accounts},
                incoming=max(0, incoming_minor),
                unfunded=max(0, unfunded_minor),
                opening=openings[currency],
                unmatched=unmatched[currency],
                returning=returning[currency],
            )
        )
    return totals


def read_incoming_parts(connection: Connection) -> IncomingParts:
    """This scans all open holds and all clawbacks."""
    query = f"""
        SELECT currency, sum(minor) FROM (
            SELECT currency, -net_minor AS minor FROM balance_lines WHERE account = 'incoming'
            UNION ALL
            SELECT h.currency, h.refunded_minor - h.amount_minor
            FROM holds AS h JOIN payments AS p USING (payment_id)
            WHERE {is_open_hold_sql("h")} AND {is_unfunded_sql("p")}
        ) AS parts GROUP BY currency
    """
    outside_holds = Counter(
        {currency: int(outside_minor) for currency, outside_minor in connection.execute(text(query))}
    )
    borne: Counter[str] = Counter()
    for accounts, borne_minor in find_chargeback_adjustments(connection, None, LATEST).items():
        borne[accounts.currency] += borne_minor if accounts.credit == AccountKind.INCOMING else -borne_minor
    return IncomingParts(outside_holds, borne)


@dataclass(frozen=True, slots=True)
class BankCheck:
    """The latest recorded reconciliation and safeguarding results in one currency."""

    # A failed safeguarding check, or a failed reconciliation of an account that is in use.
    problem: DayRecord | None
    safeguarding: DayRecord | None
    # The last day up to which every client account is reconciled; None if one never was. Safeguarding fills
    # in an account without a statement from the ledger, so it alone does not show that the money is there.
    checked_until: date | None
    # The last day up to which every client account has a statement. A day is checked only after its end.
    read_until: date | None
    # The opening balances in the resource of `safeguarding`; minor units.
    opening_minor: int


def find_bank_checks(connection: Connection, currencies: Iterable[str]) -> dict[str, BankCheck]:
    """Return whether the bank matches the ledger, by currency."""
    registered = find_operating_accounts(connection, None)
    in_use = [account for account in registered if account.ended_at is None]
    newest = {(record.currency, record.subject): record for record in find_newest_records(connection)}
    last_days = text("""
        SELECT bank_id, account_key, last_day FROM bank_accounts AS a CROSS JOIN LATERAL (
            SELECT last_day FROM bank_statements WHERE (bank_id, account_key) = (a.bank_id, a.account_key)
            ORDER BY last_day DESC LIMIT 1
        ) AS newest
    """)
    last_day_read = {(bank, key): day for bank, key, day in connection.execute(last_days)}
    checks = {}
    for currency in currencies:
        safeguarding = newest.get((currency, ""))
        accounts = [
            (account.purpose, newest.get((currency, f"{account.bank_id}/{account.key}")))
            for account in in_use
            if account.currency == currency
        ]
        needed = [safeguarding, *(record for purpose, record in accounts if purpose == "clients")]
        days = [record.day for record in needed if record is not None]
        found = [safeguarding, *(record for _, record in accounts)]
        clients = [
            (account.bank_id, account.key)
            for account in in_use
            if (account.currency, account.purpose) == (currency, "clients")
        ]
        problems = [record for record in found if record is not None and record.verdict is not DayOutcome.OK]
        are_all_read = clients and last_day_read.keys() >= {*clients}
        checks[currency] = BankCheck(
            problem=problems[0] if problems else None,
            safeguarding=safeguarding,
            checked_until=min(days) if len(days) == len(needed) else None,
            read_until=min(last_day_read[key] for key in clients) if are_all_read else None,
            opening_minor=sum_opening_balances(registered, currency, safeguarding.day) if safeguarding else 0,
        )
    return checks


@dataclass(frozen=True, slots=True)
class Flows:
    """Orders received and payouts settled on each of the last 30 days."""

    today: date
    received: Daily
    paid_out: Daily


@dataclass(slots=True)
class FlowReader:
    """
    Adds up postings by day. The ledger has no daily rollup, so this keeps the sums that can no longer change.

    The first reading scans 30 days of postings; later ones only those since. Not thread-safe.
    """

    _final: Counter[tuple[str, str, date]] = field(default_factory=Counter)
    _final_until: datetime | None = None

    def read(self, connection: Connection) -> Flows:
        now = read_now(connection)
        today = now.astimezone(UTC).date()
        first = datetime.combine(today - timedelta(days=PAST_DAYS - 1), time(), UTC)
        since = max(first, self._final_until or first)
        until = max(since, now - (final_from(now) - now))
        rows = connection.execute(
            text("""
                SELECT kind, currency, CAST(booked_at AT TIME ZONE 'UTC' AS date) AS day,
                       booked_at < :until AS is_final, sum(amount_minor) AS amount
                FROM postings WHERE booked_at >= :since AND kind IN ('payment_received', 'payout_settled')
                GROUP BY 1, 2, 3, 4
            """),
            {"since": since, "until": until},
        ).all()
        final = Counter({key: amount for key, amount in self._final.items() if key[2] >= first.date()})
        recent: Counter[tuple[str, str, date]] = Counter()
        for row in rows:
            (final if row.is_final else recent)[row.kind, row.currency, row.day] += int(row.amount)
        self._final = final
        self._final_until = until
        flows = Flows(today, defaultdict(Counter), defaultdict(Counter))
        for (kind, currency, day), amount in (final + recent).items():
            (flows.received if kind == PostingKind.PAYMENT_RECEIVED else flows.paid_out)[currency][day] = (
                amount
            )
        return flows


def read_due(connection: Connection) -> dict[bool, Daily]:
    """Return the undisputed holds that have a due day, by funding and by that day; `date.min` if past."""
    due: dict[bool, Daily] = {True: defaultdict(Counter), False: defaultdict(Counter)}
    for row in connection.execute(
        text(f"""
            SELECT {is_funded_sql("p")} AS is_funded, h.currency, sum({left_of_hold_sql("h")}) AS amount,
                   CASE WHEN release_at > statement_timestamp()
                        THEN CAST(release_at AT TIME ZONE 'UTC' AS date) END AS day
            FROM holds AS h JOIN payments AS p USING (payment_id)
            WHERE h.state = 'held' AND NOT {awaits_delivery_sql("h")} GROUP BY 1, 2, day
        """)
    ):
        due[row.is_funded][row.currency][row.day or date.min] = int(row.amount)
    return due


@dataclass(frozen=True, slots=True)
class Delays:
    """How far processing is behind; the same figures as the exporter's gauges."""

    release_lag_seconds: int
    due_without_credit: int
    unpublished: int
    open_transfers: int


def read_delays(connection: Connection) -> Delays:
    queries = {gauge.name: gauge.query for gauge in GAUGES}

    def read(gauge: str) -> int:
        rows = connection.execute(text(queries[f"holdfast_{gauge}"]), {"most": COUNT_AT_MOST})
        return int(sum(row[-1] for row in rows))

    return Delays(
        read("oldest_due_hold_seconds"),
        read("holds_due_without_credit"),
        read("outbox_unpublished"),
        read("transfers_open"),
    )
