"""
Period-end adjustments: what separates the ledger's balances from the trial balance that is filed.

They are computed for reports and never booked. The trial balance applies them; the journal lists them.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from enum import StrEnum
from typing import Final, NamedTuple

from sqlalchemy import Connection, text

from accounting.journal.balances import SHOP_LINES_AT
from accounting.journal.booked_postings import BookedPosting
from accounting.journal.day_subtotals import find_day_horizon
from accounting.journal.platform_balance import IS_DEDUCTED_CHARGEBACK
from holdfast.office.books.bank_day import end_of, find_shifted
from ledger.accounts import AccountKind
from ledger.ids import ShopId

OF_SHOP: Final = "(CAST(:shop AS text) IS NULL OR shop_id = :shop)"
# The chargebacks that sellers had borne by then, and the account that has that money.
_BORNE_CHARGEBACKS: Final = f"""
    SELECT currency, shop_id, account, sum(net_minor) FROM {SHOP_LINES_AT}
    WHERE {OF_SHOP} AND {IS_DEDUCTED_CHARGEBACK} GROUP BY 1, 2, 3 HAVING sum(net_minor) <> 0
    UNION ALL
    SELECT currency, shop_id, 'recovered', sum(amount_minor + fee_minor) FROM claims
    WHERE {OF_SHOP} AND cause = 'chargeback' AND made_at < :at AND coalesce(returned_at >= :at, true)
    GROUP BY 1, 2
"""
_BOOKED_BETWEEN: Final = f"""
    SELECT currency, shop_id, seller_id, coalesce(account, ''), debit, credit, sum(amount_minor) FROM postings
    WHERE booked_at >= :start AND booked_at < :end AND {OF_SHOP} GROUP BY 1, 2, 3, 4, 5, 6
"""
_MICROSECOND: Final = timedelta(microseconds=1)


class AdjustmentKind(StrEnum):
    """The journal's `kind` of an adjustment."""

    CHARGEBACKS = "adjustment_chargebacks"  # offsets `incoming` against what sellers have borne
    BANK_DAY = "adjustment_bank_day"  # moves cash postings to the day of their bank entry
    TIME_ZONE = "adjustment_time_zone"  # moves the end of the period from local midnight to 00:00 UTC

    @property
    def reversal(self) -> str:
        """The journal's `kind` of its reversal."""
        return f"{self}_reversed"


class Accounts(NamedTuple):
    """The two accounts of an adjustment. `seller_id` and `bank_account` are empty if it has none."""

    currency: str
    shop_id: str
    seller_id: str
    bank_account: str
    debit: str
    credit: str


# Positive amounts in minor units.
Adjustments = Counter[Accounts]


class DatedAdjustments(NamedTuple):
    """The adjustments of one kind, with their times in the period that ends and in the next."""

    kind: AdjustmentKind
    made_at: datetime
    reversed_at: datetime
    amounts: Adjustments


def find_chargeback_adjustments(connection: Connection, shop_id: ShopId | None, at: datetime) -> Adjustments:
    """Offset the chargebacks borne before `at`: after a clawback of 100, debit `recovered` by 100."""
    values = {"shop": shop_id, "at": at, "day_horizon": find_day_horizon(connection)}
    rows = connection.execute(text(_BORNE_CHARGEBACKS), values)
    amounts = []
    for currency, shop, account, borne_minor in rows:
        accounts = Accounts(
            currency=currency,
            shop_id=shop,
            seller_id="",
            bank_account="",
            debit=account,
            credit=AccountKind.INCOMING.value,
        )
        amounts.append((accounts, int(borne_minor)))
    return _add_up(amounts)


def find_bank_day_adjustments(connection: Connection, shop_id: ShopId | None, day: date) -> Adjustments:
    """Add the cash postings that count by this day but were booked later, and undo the opposite ones."""
    return sum_shifted(find_shifted(connection, shop_id, day))


def sum_shifted(shifted: Iterable[tuple[BookedPosting, int]]) -> Adjustments:
    """Return the adjustments for the postings that `find_shifted` has found."""
    return _add_up(_shifted_amounts(shifted))


def _shifted_amounts(shifted: Iterable[tuple[BookedPosting, int]]) -> Iterator[tuple[Accounts, int]]:
    for posting, sign in shifted:
        accounts = Accounts(
            currency=posting.currency,
            shop_id=posting.shop_id,
            seller_id=posting.seller_id,
            bank_account=posting.account or "",
            debit=posting.debit,
            credit=posting.credit,
        )
        yield accounts, sign * posting.amount_minor


def last_day_before(midnight: datetime) -> date:
    """
    Return the day that ends at a midnight in that time's own zone.

    Raises:
        ValueError: it is no midnight, or no day ends at it.
    """
    if midnight.time() != time() or midnight.date() == date.min:
        raise ValueError("must be the end of a day, such as 2027-01-01 or 2027-01-01T00:00:00-05:00")
    return midnight.date() - timedelta(days=1)


def find_period_end_adjustments(
    connection: Connection, shop_id: ShopId | None, midnight: datetime
) -> Iterator[DatedAdjustments]:
    """
    Yield what turns the postings before a local midnight into the net trial balance of that bank day.

    That balance ends at 00:00 UTC. The times are such that a journal adds up to it both at `midnight`, where
    its file ends, and at 00:00 UTC, where the day ends for books that take their dates from `booked_at`.
    """
    day = last_day_before(midnight)
    local_end = midnight.astimezone(UTC)
    utc_end = end_of(day)
    first, last = sorted((local_end, utc_end))
    before_both = first - _MICROSECOND
    chargebacks = find_chargeback_adjustments(connection, shop_id, utc_end)
    yield DatedAdjustments(
        AdjustmentKind.CHARGEBACKS, made_at=before_both, reversed_at=last, amounts=chargebacks
    )
    cash = find_bank_day_adjustments(connection, shop_id, day)
    yield DatedAdjustments(AdjustmentKind.BANK_DAY, made_at=before_both, reversed_at=last, amounts=cash)
    if local_end != utc_end:
        rows = connection.execute(text(_BOOKED_BETWEEN), {"shop": shop_id, "start": first, "end": last})
        sign = 1 if local_end < utc_end else -1
        amounts = []
        for currency, posting_shop_id, seller_id, bank_account, debit, credit, amount_minor in rows:
            accounts = Accounts(
                currency=currency,
                shop_id=posting_shop_id,
                seller_id=seller_id,
                bank_account=bank_account,
                debit=debit,
                credit=credit,
            )
            amounts.append((accounts, sign * int(amount_minor)))
        between = _add_up(amounts)
        yield DatedAdjustments(AdjustmentKind.TIME_ZONE, local_end - _MICROSECOND, local_end, between)


def swapped(accounts: Accounts) -> Accounts:
    """Return the accounts of the opposite adjustment."""
    return accounts._replace(debit=accounts.credit, credit=accounts.debit)


def _add_up(amounts: Iterable[tuple[Accounts, int]]) -> Adjustments:
    adjustments: Adjustments = Counter()
    for accounts, amount_minor in amounts:
        adjustments[accounts if amount_minor > 0 else swapped(accounts)] += abs(amount_minor)
    return adjustments
