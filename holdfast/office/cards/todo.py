"""To-do items about card losses and providers' settlements."""

from collections.abc import Sequence
from typing import Final

from sqlalchemy import Connection

from accounting.reconciliation.settlement_store import is_replaced_sql
from holdfast.console.formats import money
from holdfast.office.cards.commands import BookDeposit
from holdfast.office.cards.loss_commands import AssignLoss, DismissLoss
from holdfast.office.cards.unnamed_losses import OPEN_UNNAMED_LOSSES
from holdfast.office.todo_list import Case, TodoKind, cases_sql, object_sql
from workers.query.shops.deposits import find_missing_deposits

_SETTLEMENT: Final = {
    "what": "'settlement'",
    "shop": "v.shop_id",
    "owner": "s.provider",
    "id": "s.settlement_id",
    "currency": "s.currency",
}


def _find_deposits(connection: Connection) -> list[Case]:
    return [
        Case(
            since=deposit.since,
            shop=deposit.shop,
            amount=deposit.amount,
            currency=deposit.currency,
            detail="missing deposit",
            target={"shop": deposit.shop},
        )
        for deposit in find_missing_deposits(connection)
    ]


def _name_shops(cases: Sequence[Case], problem: str) -> str:
    return "".join(f"{case.shop} lacks {money(case.amount, case.currency)}. " for case in cases[:3]) + problem


UNNAMED_LOSSES: Final = TodoKind(
    name="unnamed_losses",
    rank=190,
    title="Find out whose card losses these are",
    problem="Nobody has named a seller, so the money of all the order's sellers waits.",
    remedy="Ask the shop to name one, or assign the loss yourself. Dismiss it if they should share it.",
    queries=[
        cases_sql(
            OPEN_UNNAMED_LOSSES,
            "u.listed_at",
            "u.payment_id",
            what="'order'",
            shop="p.shop_id",
            id="p.order_id",
            amount="u.amount_minor - u.dismissed_minor",
            currency="p.currency",
            detail="coalesce('card case ' || u.case_id, 'no notice has reported it')",
            target=object_sql(shop="p.shop_id", order="p.order_id", loss="u.case_id"),
        )
    ],
    buttons={None: {AssignLoss: "Assign", DismissLoss: "Dismiss"}},
)
DEPOSITS: Final = TodoKind(
    name="deposits",
    rank=200,
    title="Ask shops for a deposit",
    problem="Their card orders wait until the provider's fees are covered.",
    remedy="Ask the shop to transfer the amount, and book it once a statement shows it.",
    buttons={None: {BookDeposit: "Book deposit"}},
    find=_find_deposits,
    summarize=_name_shops,
)
SETTLEMENTS: Final = TodoKind(
    name="settlements",
    rank=210,
    title="Resolve provider settlements",
    problem="A report row matches no order, or the bank entry is overdue.",
    remedy="Open the settlement. Resolve each row to an order or to the shop, or match the settlement to"
    " its bank entry.",
    queries=[
        cases_sql(
            """(SELECT settlement_key, count(*) AS lines, sum(gross_minor) AS gross_minor
                FROM settlement_lines
                WHERE state = 'review' AND NOT is_for_shop GROUP BY settlement_key) AS l
               JOIN settlements AS s USING (settlement_key) JOIN providers AS v USING (provider)
               WHERE s.counted_at IS NOT NULL""",
            "s.counted_at",
            "settlement_key",
            amount="CAST(gross_minor AS bigint)",
            detail="lines || CASE lines WHEN 1 THEN ' line' ELSE ' lines' END || ' in review'",
            **_SETTLEMENT,
        ),
        cases_sql(
            f"""settlements AS s LEFT JOIN providers AS v USING (provider)
                WHERE s.counted_at IS NULL AND NOT {is_replaced_sql("s", "v")}
                  AND s.received_at < statement_timestamp() - interval '5 days'""",
            "s.received_at",
            "settlement_key",
            amount="s.net_minor",
            detail="'not matched to a bank entry'",
            **_SETTLEMENT,
        ),
    ],
)
