"""The console's list of shops, and a shop's page: its balances, terms, limits and keys."""

from typing import Final

from starlette.responses import Response

from accounting.actions.kinds import SubjectKind
from accounting.journal.platform_balance import find_platform_balance
from holdfast.console.web import PageError, Visit, page
from holdfast.office.action_log import find_actions
from holdfast.office.payouts.terms_changes import label_terms
from holdfast.office.payouts.whereabouts import find_whereabouts
from holdfast.office.shops.balances import (
    find_exposure,
    find_latest_payouts,
    find_shop_cost_limits,
    find_tolerances,
    read_shop_balances,
)
from holdfast.office.shops.webhooks import find_webhook
from infra.keys.senders import list_sender_keys
from infra.postgres.engine import read_now
from ledger.accounts import NO_SELLER
from ledger.ids import ShopId
from workers.escrow.interruptions.store import find_interruptions
from workers.payout.identity.destinations.store import list_destinations
from workers.payout.withdrawals.limit_store import LimitKey, find_limits
from workers.payout.withdrawals.terms_store import find_terms as find_withdrawal_terms
from workers.query.receipts.settlements import find_providers
from workers.query.shops.shop_list import find_shops
from workers.shops.collection_store import find_ownership

_SHOWN: Final = 10


def show_shops(visit: Visit) -> Response:
    with visit.reading() as connection:
        return visit.render(
            "shops", shops=find_shops(connection), interruptions=find_interruptions(connection)
        )


def show_shop(visit: Visit) -> Response:
    shop = ShopId(visit.need("id"))
    with visit.reading() as connection:
        terms = next(iter(find_shops(connection, shop)), None)
        if terms is None:
            raise PageError.not_found(f"shop {shop}")
        balances = read_shop_balances(connection, shop)
        payouts = find_latest_payouts(connection, shop, limit=_SHOWN)
        return visit.render(
            "shop",
            shop=shop,
            terms=terms,
            now=read_now(connection),
            balances=balances,
            platform={currency: find_platform_balance(connection, shop, currency) for currency in balances},
            exposure=find_exposure(connection, shop),
            tolerances=find_tolerances(connection, shop),
            cost_limits=find_shop_cost_limits(connection, shop),
            limits={scope: find_limits(connection, LimitKey(shop, scope)) for scope in ("shop", "sellers")},
            withdrawal_terms=label_terms(find_withdrawal_terms(connection, shop)),
            keys=list_sender_keys(connection, "shop", shop),
            webhook=find_webhook(connection, shop),
            owned=find_ownership(connection, shop),
            providers=find_providers(connection, shop),
            destinations=list_destinations(connection, shop, NO_SELLER),
            payouts=payouts,
            whereabouts=find_whereabouts(connection, [payout.end_to_end_id for payout in payouts]),
            actions=find_actions(connection, subject=shop, kind=SubjectKind.SHOP, after=None).items[:_SHOWN],
        )


ROUTES: Final = (page("/shops", show_shops), page("/shop", show_shop))
