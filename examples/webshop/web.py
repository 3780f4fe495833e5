"""The shop's routes. A process never reads Holdfast's queue and keeps no state, so run any number."""

import json
import logging
import os
import threading
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

import uvicorn
from pydantic import ValidationError
from sqlalchemy import Connection, Engine, Row, func, select
from standardwebhooks import Webhook, WebhookVerificationError
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

from examples.webshop import after_sales, cards, consumer, deliveries, outbox, providers, shipping
from examples.webshop.after_sales import PARTS, SOME_PARTS, Complaint
from examples.webshop.checkout import Cart, ask_where_to_pay, place_order
from examples.webshop.database import ACCOUNTS, card_refunds, connect, entries, lock_order
from holdfast_client import Event, HoldfastError, Publisher, adyen_notice, stripe_notice

ERRORS = {ValidationError: 400, json.JSONDecodeError: 400, outbox.Conflict: 409}

log = logging.getLogger(__name__)


def check_out(db: Connection, request: Request, body: bytes) -> object:
    cart = Cart.model_validate_json(body)
    publisher = request.app.state.publisher
    reference = publisher.payment_reference(cart.order_id)
    place_order(db, cart, reference)
    if cart.card:
        return {"order_id": cart.order_id}
    paid = outbox.find_event(db, "order.paid", cart.order_id)
    db.commit()  # Holdfast must not learn of an order that could still be rolled back
    db.close()  # other requests need the connection while this one waits
    pay_to = ask_where_to_pay(publisher, paid)
    return {"order_id": cart.order_id, "payment_reference": reference, "pay_to": pay_to}


def show_order(db: Connection, request: Request, _body: bytes) -> object:
    paid = outbox.find_event(db, "order.paid", request.path_params["id"])
    if paid is None:
        raise HTTPException(404, "no such order")
    is_current = paid.answer == outbox.ACCEPTED and not shipping.has_unanswered_events(db, paid.order_id)
    needs_funding = shipping.has_failed_capture(db, paid.data.get("provider_reference"))
    db.close()
    ships = None
    publisher = request.app.state.publisher
    if is_current:
        ships = shipping.ask_what_ships(publisher, paid.order_id, needs_funding=needs_funding)
    return {"order_id": paid.order_id, "holdfast": paid.answer or "pending", "ships": ships}


def link_to_order(db: Connection, request: Request, _body: bytes) -> object:
    """Link to the page where the buyer sees how to pay, and where their money is. It suits an email."""
    order_id = request.path_params["id"]
    if outbox.find_event(db, "order.paid", order_id) is None:
        raise HTTPException(404, "no such order")
    problem_url = f"{os.environ['SHOP_HELP_URL']}?order={order_id}"
    return {"url": request.app.state.publisher.buyer_link(order_id, problem_url=problem_url)}


def _lock(db: Connection, request: Request, sellers: Iterable[str]) -> Row:
    """Return the request's order, which Holdfast has not rejected and which has these sellers."""
    order = lock_order(db, request.path_params["id"])
    if order is None or not order.splits.keys() >= set(sellers):
        raise HTTPException(404, "no such order, or it has no such seller")
    if outbox.find_event(db, "order.paid", order.order_id).answer not in {None, outbox.ACCEPTED}:
        raise outbox.Conflict("Holdfast has rejected this order")
    return order


def confirm_delivery(db: Connection, request: Request, body: bytes) -> object:
    confirmation = deliveries.Confirmation.model_validate_json(body)
    seller_id = request.path_params["seller"]
    order = _lock(db, request, [seller_id])
    return {"holdfast": deliveries.confirm(db, order.order_id, seller_id, confirmation)}


def complain(db: Connection, request: Request, body: bytes) -> object:
    complaint = Complaint.model_validate_json(body)
    order = _lock(db, request, complaint.sellers)
    return {"holdfast": after_sales.complain(db, order, request.path_params["name"], complaint)}


def resolve(db: Connection, request: Request, body: bytes) -> object:
    order = _lock(db, request, cents := PARTS.validate_json(body))
    return {"holdfast": after_sales.resolve(db, order, request.path_params["name"], cents)}


def refund(db: Connection, request: Request, body: bytes) -> object:
    order = _lock(db, request, cents := SOME_PARTS.validate_json(body))
    return {"holdfast": after_sales.refund(db, order, request.path_params["name"], cents)}


def name_sellers(db: Connection, request: Request, body: bytes) -> object:
    order = _lock(db, request, cents := SOME_PARTS.validate_json(body))
    cards.name_sellers(db, order, request.path_params["name"], cents)
    return {}


def keep_separate(db: Connection, request: Request, _body: bytes) -> object:
    cards.keep_separate(db, _lock(db, request, []), request.path_params["name"])
    return {}


def show_card_refunds(db: Connection, _request: Request, _body: bytes) -> object:
    due = select(*card_refunds.c["event_id", "provider_reference", "amount"]).where(cards.IS_DUE)
    return [row._asdict() for row in db.execute(due.order_by(card_refunds.c.event_id))]


def record_card_refund(db: Connection, request: Request, body: bytes) -> object:
    made = card_refunds.update().filter_by(event_id=request.path_params["id"])
    if not db.execute(made.values(made_as=cards.MadeRefund.model_validate_json(body).made_as)).rowcount:
        raise HTTPException(404, "no such refund")
    return {}


def show_balances(db: Connection, request: Request, _body: bytes) -> object:
    sums = select(entries.c.currency, *(func.sum(entries.c[account]) for account in ACCOUNTS))
    rows = db.execute(sums.filter_by(seller_id=request.path_params["id"]).group_by(entries.c.currency))
    return {currency: dict(zip(ACCOUNTS, map(int, cents), strict=True)) for currency, *cents in rows}


def link_to_payouts(db: Connection, request: Request, _body: bytes) -> object:
    """Link to the page where a seller enrols and withdraws, so that the shop never sees their password."""
    seller_id = request.path_params["id"]
    return_url = str(request.url).removesuffix("/link")
    if not db.execute(entries.select().filter_by(seller_id=seller_id).limit(1)).first():
        raise HTTPException(404, "no such seller")
    db.close()
    try:
        return {"url": request.app.state.publisher.create_seller_link(seller_id, return_url=return_url).url}
    except HoldfastError as error:
        raise HTTPException(502, str(error)) from None


def receive_holdfast(db: Connection, request: Request, body: bytes) -> object:
    """Handle one of Holdfast's events. After any response but 200, Holdfast sends it again."""
    secret = request.app.state.webhook_secret
    if not secret:
        raise HTTPException(401, "the shop's file has no webhook_secret")
    try:
        envelope = Webhook(secret).verify(body, dict(request.headers))
    except WebhookVerificationError, ValueError:
        raise HTTPException(401, "the signature does not match the webhook_secret") from None
    db.close()  # `handle` commits a transaction of its own
    consumer.handle(request.app.state.engine, Event(envelope))
    return {}


def receive_stripe(db: Connection, request: Request, body: bytes) -> object:
    secret = os.environ.get("STRIPE_WEBHOOK_SECRET")
    if not (secret and providers.is_from_stripe(body, request.headers.get("Stripe-Signature"), secret)):
        raise HTTPException(401, "the signature does not match STRIPE_WEBHOOK_SECRET")
    event = json.loads(body)
    if event.get("object") == "v2.core.event":
        # All of them, since a thin cancellation would be missed too.
        raise HTTPException(400, "this is a thin event: choose snapshot events for this endpoint at Stripe")
    if notice := stripe_notice(event, provider=os.environ["STRIPE_PROVIDER"]):
        cards.report(db, notice)
    elif payment := providers.cancelled_at_stripe(event):
        cards.cancel(db, payment)
    return {}


def receive_adyen(db: Connection, _request: Request, body: bytes) -> object:
    key = os.environ.get("ADYEN_HMAC_KEY")
    try:
        items = [
            notification["NotificationRequestItem"] for notification in json.loads(body)["notificationItems"]
        ]
        is_signed = key and all(providers.is_from_adyen(item, key) for item in items)
    except KeyError, TypeError, AttributeError:
        raise HTTPException(400, "the body is not a standard webhook of Adyen") from None
    if not is_signed:
        raise HTTPException(401, "the signature does not match ADYEN_HMAC_KEY")
    for item in items:
        if notice := adyen_notice(item, provider=os.environ["ADYEN_PROVIDER"]):
            cards.report(db, notice)
        elif payment := providers.cancelled_at_adyen(item):
            cards.cancel(db, payment)
        elif payment := providers.not_captured_at_adyen(item):
            cards.record_failed_capture(db, payment)
    return {}


def route(method: str, path: str, view: Callable[[Connection, Request, bytes], object]) -> Route:
    """Run a view in one transaction, and respond after the commit."""

    def in_transaction(request: Request, body: bytes) -> object:
        with request.app.state.engine.begin() as db:
            return view(db, request, body)

    async def endpoint(request: Request) -> JSONResponse:
        try:
            return JSONResponse(await run_in_threadpool(in_transaction, request, await request.body()))
        except tuple(ERRORS) as error:
            raise HTTPException(ERRORS[type(error)], str(error)) from None

    return Route(path, endpoint, methods=[method])


def create_app(engine: Engine, publisher: Publisher, webhook_secret: str | None = None) -> Starlette:
    @asynccontextmanager
    async def relaying(_app: Starlette) -> AsyncIterator[None]:
        stop = threading.Event()
        if os.environ.get("SHOP_OUTBOX") == "paused":
            log.warning("The outbox is paused: events are stored, but not sent")
        else:
            threading.Thread(target=outbox.relay, args=(engine, publisher, stop), daemon=True).start()
        yield
        stop.set()

    routes = [
        route("POST", "/orders", check_out),
        route("GET", "/orders/{id}", show_order),
        route("GET", "/orders/{id}/link", link_to_order),
        route("PUT", "/orders/{id}/deliveries/{seller}", confirm_delivery),
        route("PUT", "/orders/{id}/complaints/{name}", complain),
        route("PUT", "/orders/{id}/complaints/{name}/resolution", resolve),
        route("PUT", "/orders/{id}/refunds/{name}", refund),
        route("PUT", "/orders/{id}/cases/{name}", name_sellers),
        route("PUT", "/orders/{id}/cases/{name}/separate", keep_separate),
        route("GET", "/card-refunds", show_card_refunds),
        route("PUT", "/card-refunds/{id}", record_card_refund),
        route("GET", "/sellers/{id}", show_balances),
        route("POST", "/sellers/{id}/link", link_to_payouts),
        route("POST", "/webhooks/holdfast", receive_holdfast),
        route("POST", "/webhooks/stripe", receive_stripe),
        route("POST", "/webhooks/adyen", receive_adyen),
    ]
    app = Starlette(routes=routes, lifespan=relaying)
    app.state.engine = engine
    app.state.publisher = publisher
    app.state.webhook_secret = webhook_secret
    return app


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    logging.getLogger("httpx").setLevel(logging.WARNING)
    shop_file = Path(os.environ["SHOP_FILE"])
    holdfast = Publisher.from_file(shop_file, timeout_seconds=5)
    app = create_app(connect(), holdfast, json.loads(shop_file.read_bytes()).get("webhook_secret"))
    uvicorn.run(app, host="127.0.0.1", port=int(os.environ.get("PORT", "8100")))
