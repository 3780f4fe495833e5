"""Writes Stripe's automatic payouts as its itemised payout reconciliation report would show them."""

import csv
import io
import re
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import stripe

from banks.settlements.fetching import TIMEOUT_SECONDS, Fetch, FetchFailed, ProviderBusy, with_retries
from schemas.currencies import CURRENCY_DIGITS

# Payouts complete out of order, so this much before the last success is listed again.
_WINDOW: Final = timedelta(days=30)
_PAGE_SIZE: Final = 100
# Where Stripe's minor unit is not that of ISO 4217.
_DIGITS: Final = {**CURRENCY_DIGITS, "ISK": 2, "UGX": 2, "MGA": 0}
_COLUMNS: Final = (
    *(
        "automatic_payout_id",
        "balance_transaction_id",
        "reporting_category",
        "source_id",
        "payment_intent_id",
    ),
    *("currency", "customer_facing_currency", "gross", "fee", "net"),
)

_Object = dict[str, Any]


def fetch_payouts(fetch: Fetch, *, key: str, url: str, since: date) -> None:
    """Deliver a report for each reconciled payout that was created from `since` (UTC) and has none yet."""
    client = stripe.StripeClient(
        key,
        base_addresses={"api": url},
        max_network_retries=0,
        http_client=stripe.RequestsClient(timeout=TIMEOUT_SECONDS),
    )
    start = max(
        datetime.combine(since, time(), UTC).timestamp(),
        (fetch.record.succeeded_at or 0) - _WINDOW.total_seconds(),
    )
    for payout in reversed([*_list(client.v1.payouts.list, {"created": {"gte": int(start)}})]):
        id_ = payout["id"]
        if not payout["automatic"]:
            fetch.notes.append(f"payout {id_} is manual, and Stripe cannot itemise it: use automatic payouts")
        elif payout["reconciliation_status"] == "completed" and id_ not in fetch.record.delivered:
            listed = _list(client.v1.balance_transactions.list, {"payout": id_, "expand": ["data.source"]})
            try:
                fetch.deliver(id_, _report(payout, [*listed]))
            except FetchFailed as error:
                fetch.problems.append(f"payout {id_}: {error}")


def _list(method: Callable[..., Any], parameters: _Object) -> Iterator[_Object]:
    """Yield the objects of all pages."""
    after: _Object = {}
    while True:
        page = with_retries(partial(_request, method, {**parameters, **after, "limit": _PAGE_SIZE}))
        yield from page["data"]
        if not (page["has_more"] and page["data"]):
            return
        after = {"starting_after": page["data"][-1]["id"]}


def _request(method: Callable[..., Any], parameters: _Object) -> _Object:
    # Stripe's own messages may quote a part of the key.
    try:
        return dict(method(parameters).to_dict())
    except stripe.APIConnectionError:
        raise ProviderBusy("cannot connect to Stripe") from None
    except (stripe.AuthenticationError, stripe.PermissionError) as error:
        raise FetchFailed(f"Stripe refuses the key ({error.http_status}): check its permissions") from None
    except stripe.StripeError as error:
        status = error.http_status or 0
        is_busy = status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR
        raise (ProviderBusy if is_busy else FetchFailed)(f"Stripe answers with status {status}") from None


def _report(payout: _Object, transactions: Sequence[_Object]) -> bytes:
    currency = payout["currency"]
    if not re.fullmatch(r"\w+", payout["id"]) or currency.upper() not in _DIGITS:
        raise FetchFailed("its id or currency is invalid")
    if any(one["currency"] != currency for one in transactions):
        raise FetchFailed(f"not all of its transactions are in {currency.upper()}")

    def major(minor: int) -> str:
        return f"{Decimal(minor).scaleb(-_DIGITS[currency.upper()]):f}"

    content, net_minor = io.StringIO(), 0
    writer = csv.writer(content)
    writer.writerow(_COLUMNS)
    for one in transactions:
        source, category = one.get("source") or {}, one["reporting_category"]
        if isinstance(source, str):
            # Some sources cannot be expanded, but without its own a payment would name no order.
            if category == "charge":
                raise FetchFailed(f"Stripe did not expand {source}: check the key's permissions")
            source = {"id": source}
        if category != "payout" or source.get("id") not in (None, payout["id"]):
            net_minor += one["net"]
            ids = (payout["id"], one["id"], category, source.get("id"), source.get("payment_intent"))
            amounts = (major(one[name]) for name in ("amount", "fee", "net"))
            writer.writerow([*ids, currency, source.get("currency"), *amounts])
    if net_minor != payout["amount"]:
        raise FetchFailed(
            f"its transactions add up to {major(net_minor)} {currency.upper()}, not {major(payout['amount'])}"
        )
    return content.getvalue().encode()
