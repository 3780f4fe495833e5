"""Writes Stripe's automatic payouts as its itemised payout reconciliation report would show them."""

import re
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import stripe

from banks.settlements.fetching import TIMEOUT_SECONDS, Fetch, FetchFailed, ProviderBusy, with_retries
from infra.documents import csv_chunks
from schemas.currencies import CURRENCY_DIGITS

# Payouts complete out of order, so this much before the last success is listed again.
_WINDOW: Final = timedelta(days=30)
# A payout that is not itemised by then is an error, which keeps it from leaving that window unnoticed.
_PATIENCE: Final = timedelta(days=10)
# As Stripe's errors quote one; no key has this form.
_PERMISSION: Final = re.compile(r"'((?![a-z]k_)[a-z_]{1,80}_read)'")
_PAGE_SIZE: Final = 100
# Where Stripe's minor unit is not that of ISO 4217.
_DIGITS: Final = {**CURRENCY_DIGITS, "ISK": 2, "UGX": 2, "MGA": 0}
_COLUMNS: Final = (
    "automatic_payout_id",
    "balance_transaction_id",
    "reporting_category",
    "source_id",
    "payment_intent_id",
    "currency",
    "customer_facing_currency",
    "gross",
    "fee",
    "net",
)

_Object = dict[str, Any]


def fetch_payouts(fetch: Fetch, *, key: str, url: str, since: date, is_production: bool) -> None:
    """Deliver a report for each reconciled payout that was created from `since` (UTC) and has none yet."""
    client = stripe.StripeClient(
        key,
        base_addresses={"api": url},
        max_network_retries=0,
        http_client=stripe.RequestsClient(timeout=TIMEOUT_SECONDS),
    )
    record = fetch.record
    start = first = datetime.combine(since, time(), UTC).timestamp()
    if record.succeeded_at and record.since is not None and record.since <= first:
        start = max(first, record.succeeded_at - _WINDOW.total_seconds())
    for payout in reversed([*_list(client.v1.payouts.list, {"created": {"gte": int(start)}})]):
        if is_production and not payout["livemode"]:
            raise FetchFailed("Stripe's payouts are in test mode, and this is production: use a live key")
        try:
            _fetch_payout(fetch, client, payout)
        except FetchFailed as error:
            fetch.problems.append(f"payout {payout['id']}: {error}")
    if not fetch.problems:
        record.since = first


def _fetch_payout(fetch: Fetch, client: stripe.StripeClient, payout: _Object) -> None:
    id_ = payout["id"]
    state = payout["reconciliation_status"]
    if not payout["automatic"]:
        fetch.notes.append(f"payout {id_} is manual, and Stripe cannot itemise it: use automatic payouts")
        return
    if payout["status"] in ("failed", "canceled"):
        fetch.notes.append(
            f"payout {id_} has failed: operators fund its orders once a later one returns its sum"
        )
    if id_ in fetch.record.delivered:
        return
    if state == "completed":
        listed = _list(client.v1.balance_transactions.list, {"payout": id_, "expand": ["data.source"]})
        fetch.deliver(id_, map(str.encode, csv_chunks(_COLUMNS, _rows(payout, listed))))
    elif state == "in_progress" and payout["created"] > (datetime.now(UTC) - _PATIENCE).timestamp():
        fetch.notes.append(f"payout {id_} is not itemised yet: a later run fetches it")
    else:
        raise FetchFailed(
            f"Stripe does not itemise it ({state}): deliver its report by hand, then use a later --since"
        )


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
        missing = _PERMISSION.findall(str(error)) if isinstance(error, stripe.PermissionError) else []
        advice = f"give it the permission {', '.join(missing)}" if missing else "check its permissions"
        raise FetchFailed(f"Stripe refuses the key ({error.http_status}): {advice}") from None
    except stripe.StripeError as error:
        status = error.http_status or 0
        is_busy = status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR
        raise (ProviderBusy if is_busy else FetchFailed)(f"Stripe answers with status {status}") from None


def _rows(payout: _Object, transactions: Iterator[_Object]) -> Iterator[Sequence[object]]:
    """Yield a report's rows; raise FetchFailed at the end if they do not add up."""
    currency = payout["currency"]
    if not re.fullmatch(r"\w+", payout["id"]) or currency.upper() not in _DIGITS:
        raise FetchFailed("its id or currency is invalid")

    def major(amount_minor: int) -> Decimal:
        return Decimal(amount_minor).scaleb(-_DIGITS[currency.upper()])

    net_minor = 0
    for transaction in transactions:
        if transaction["currency"] != currency:
            raise FetchFailed(f"not all of its transactions are in {currency.upper()}")
        source = transaction.get("source") or {}
        category = transaction["reporting_category"]
        if isinstance(source, str):
            # Some sources cannot be expanded, but without its own a payment would name no order.
            if category == "charge":
                raise FetchFailed(f"Stripe did not expand {source}: check the key's permissions")
            source = {"id": source}
        if category != "payout" or source.get("id") not in (None, payout["id"]):
            net_minor += transaction["net"]
            ids = (payout["id"], transaction["id"], category, source.get("id"), source.get("payment_intent"))
            amounts = (major(transaction[name]) for name in ("amount", "fee", "net"))
            yield [*ids, currency, source.get("currency"), *amounts]
    if net_minor != payout["amount"]:
        raise FetchFailed(
            f"its transactions add up to {major(net_minor)} {currency.upper()}, not {major(payout['amount'])}"
        )
