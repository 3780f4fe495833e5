"""
The shortfall that the ledger shows now, before a statement closes the day.

The daily check adds up every posting. This one runs for each to-do list, so it reads the rollup: client money
is missing as far as shops' negative platform balances exceed the company's own money in the client accounts.
"""

from collections.abc import Mapping
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.platform_balance import find_deficit
from accounting.reconciliation.manual_refund_store import sum_booked_twice
from accounting.reconciliation.opening_store import OPENING_ADDITIONS
from accounting.reconciliation.suspense import IS_OPEN_DEBIT

_BUFFERS: Final = f"""
    WITH clients AS (
        SELECT currency, array_agg(bank_id || '/' || account_key) AS accounts
        FROM bank_accounts WHERE purpose = 'clients' GROUP BY currency
    ),
    of_shops AS (
        SELECT shop_id, currency,
               sum(net_minor) FILTER (WHERE account IN ('own_money', 'income', 'costs', 'cash_transit'))
                   AS company,
               coalesce(sum(net_minor) FILTER (
                   WHERE account IN ('fees', 'receivable', 'provider_reserve')), 0)
                   + least(0, sum(net_minor) FILTER (WHERE account = 'recovered'))
                   + least(0, sum(net_minor) FILTER (WHERE account = 'clearing')) AS platform,
               greatest(0, -sum(net_minor) FILTER (WHERE account = 'incoming')) AS awaited,
               greatest(0, -sum(net_minor) FILTER (
                   WHERE account = 'incoming' AND kind IN ('payment_unfunded', 'card_unfunded'))) AS reversed
        FROM balance_lines
        WHERE account NOT IN ('held', 'available', 'in_payout') AND EXISTS (SELECT FROM clients)
        GROUP BY shop_id, currency
    )
    SELECT c.currency,
           coalesce(sum(company), 0)
           + (SELECT coalesce(sum(added_minor), 0) FROM ({OPENING_ADDITIONS}) AS opened
              WHERE (currency, purpose) = (c.currency, 'clients'))
           - (SELECT coalesce(sum(net_minor), 0) FROM cash_lines
              WHERE currency = c.currency AND account IS NOT NULL AND account <> ALL(c.accounts))
           - (SELECT coalesce(sum(amount_minor), 0) FROM bank_debits
              WHERE currency = c.currency AND {IS_OPEN_DEBIT}) AS buffer,
           sum(greatest(0, at_risk - platform)) AS most_lacking,
           array_agg(shop_id) FILTER (WHERE at_risk > platform) AS shops
    FROM clients AS c JOIN of_shops AS s USING (currency)
    -- Awaited money can have left only if its credit was reversed, or it was released without one.
    CROSS JOIN LATERAL (
        SELECT CASE WHEN EXISTS (SELECT FROM holds WHERE (shop_id, currency) = (s.shop_id, s.currency)
                                 AND is_unbacked) THEN awaited ELSE least(awaited, reversed) END AS at_risk
    ) AS risk
    GROUP BY c.currency, c.accounts ORDER BY c.currency
"""


def find_shortfalls(
    connection: Connection, awaited_debits: Mapping[str, int] | None = None
) -> dict[str, int]:
    """
    Return what the company must pay into the client accounts, by currency; minor units.

    A seller owes 180.00 to a shop whose platform balance is 50.00. With a buffer of 100.00, that is 30.00.
    `awaited_debits` has the sums of the debits in suspense that do not count yet, by currency.
    """
    shortfalls = {}
    booked_twice = sum_booked_twice(connection)
    for row in connection.execute(text(_BUFFERS)).all():
        buffer_minor = (
            int(row.buffer) + booked_twice[row.currency] + (awaited_debits or {}).get(row.currency, 0)
        )
        # An exact platform balance reads the shop's open holds, which a sufficient buffer saves.
        if row.most_lacking <= buffer_minor:
            continue
        deficits = (find_deficit(connection, shop_id, row.currency) for shop_id in row.shops or ())
        if (shortfall_minor := sum(deficits) - buffer_minor) > 0:
            shortfalls[row.currency] = shortfall_minor
    return shortfalls
