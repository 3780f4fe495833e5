"""To-do items about sellers who cannot withdraw."""

from typing import Final

from accounting.facts import is_open_hold_sql, left_of_hold_sql
from accounting.journal.balances import IS_SELLERS_POSTING
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.password_commands import ResetPassword, UnlockSeller
from holdfast.office.todo_list import TodoKind, cases_sql, object_sql
from workers.payout.identity.passwords.reset_request_store import is_open_sql

# What the seller `s` has in each currency, apart from payouts that are under way.
_MONEY_OF_SELLER: Final = f"""
    SELECT currency, CAST(sum(minor) AS bigint) AS minor, string_agg(DISTINCT kind, ' and ') AS kinds FROM (
        SELECT currency, available_minor AS minor, 'withdrawable' AS kind FROM available_balances
        WHERE (shop_id, seller_id) = (s.shop_id, s.seller_id)
        UNION ALL
        SELECT currency, {left_of_hold_sql("h")}, 'held' FROM holds AS h
        WHERE (shop_id, seller_id) = (s.shop_id, s.seller_id) AND {is_open_hold_sql("h")}
    ) AS parts WHERE minor > 0 GROUP BY currency
"""

PASSWORD_RESETS: Final = TodoKind(
    name="password_resets",
    rank=290,
    title="Decide on password resets",
    problem="A request may also come from someone who took over the seller's login.",
    remedy="Ask the shop to confirm the seller's identity, and not by their login there. To decline, open"
    " the seller, choose Reset password and cancel the reset.",
    queries=[
        cases_sql(
            f"reset_requests AS r WHERE {is_open_sql('r')}",
            "requested_at",
            "shop_id || '/' || event_id",
            what="'seller'",
            shop="shop_id",
            id="seller_id",
            detail="'request ' || event_id",
            target=object_sql(shop="shop_id", seller="seller_id", event="event_id"),
        )
    ],
    buttons={None: {ResetPassword: "Reset password"}},
)
LOCKED_SELLERS: Final = TodoKind(
    name="locked_sellers",
    rank=300,
    title="Check locked sellers",
    problem="Wrong passwords have blocked their withdrawals.",
    remedy="Unlock them once their shop has verified them.",
    queries=[
        cases_sql(
            "sellers WHERE locked_by_failures",
            "coalesce(locked_until, password_changed_at)",
            "shop_id || '/' || seller_id",
            what="'seller'",
            shop="shop_id",
            id="seller_id",
            detail="failed_attempts || ' wrong passwords'",
            target=object_sql(shop="shop_id", seller="seller_id"),
        )
    ],
    buttons={None: {UnlockSeller: "Unlock", ResetPassword: "Reset password"}},
)
ERASED_SELLERS: Final = TodoKind(
    name="erased_sellers",
    rank=310,
    title="Return money to erased sellers",
    problem="They cannot withdraw it.",
    remedy="Ask the shop to have them enrol again, and then reset their password. If the shop pays them"
    " itself, claw the money back for it.",
    # By balance, so that it does not matter how the money came. An erasure needs all balances to be 0.
    queries=[
        cases_sql(
            f"""sellers AS s CROSS JOIN LATERAL ({_MONEY_OF_SELLER}) AS m WHERE s.erased_at IS NOT NULL""",
            f"""coalesce((
                SELECT min(booked_at) FROM postings
                WHERE (shop_id, seller_id, currency) = (s.shop_id, s.seller_id, m.currency)
                  AND booked_at >= s.erased_at AND {IS_SELLERS_POSTING}), s.erased_at)""",
            "s.shop_id || '/' || s.seller_id || '/' || m.currency",
            what="'seller'",
            shop="s.shop_id",
            id="s.seller_id",
            amount="m.minor",
            currency="m.currency",
            detail="m.kinds",
            target=object_sql(shop="s.shop_id", seller="s.seller_id", currency="m.currency"),
        )
    ],
    buttons={None: {ResetPassword: "Reset password", AddClawback: "Claw back"}},
)
