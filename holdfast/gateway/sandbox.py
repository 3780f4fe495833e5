"""`POST /v1/sandbox/…`: the simulated buyer, for a shop's own tests."""

import asyncio
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from http import HTTPStatus

from msgspec import DecodeError
from msgspec.json import decode
from pydantic import ValidationError
from sqlalchemy import Engine
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from accounting.amounts import Amount
from accounting.errors import CommandFailed
from holdfast.gateway import messages
from holdfast.gateway.access import Access, read_bearer_key
from holdfast.gateway.lenient import normalize
from holdfast.gateway.problems import NO_STORE, Problem, invalid
from holdfast.gateway.routes import IDEMPOTENCY_HEADER, JSON_TYPE
from holdfast.gateway.routing import Endpoint
from holdfast.gateway.sending import DATABASE_SECONDS
from holdfast.sandbox.buyer import BankUnavailable, Buyer, KeyReused, Receipt, simulated_bank_url
from infra.settings import Settings
from schemas.event_data import Strict
from schemas.fields import AmountMinor, ExternalId
from schemas.inbound import describe_invalid, list_invalid
from schemas.reasons import Reason


class _Body(Strict):
    order_id: ExternalId
    amount: AmountMinor | None = None


def sandbox_endpoints(settings: Settings, engine: Engine) -> dict[str, Endpoint]:
    """Return the endpoints by path; there are none without the simulated bank."""
    bank_url = simulated_bank_url(settings)
    if bank_url is None:
        return {}
    access = Access(engine, settings)
    buyer = Buyer(engine, bank_url)
    return {
        "/v1/sandbox/pay": partial(_post, access, buyer.pay),
        "/v1/sandbox/chargeback": partial(_post, access, buyer.charge_back),
        "/v1/sandbox/refund": partial(_post, access, buyer.refund),
    }


async def _post(
    access: Access, act: Callable[[str, str, Amount | None, str | None], Receipt], request: Request
) -> Response:
    bearer = read_bearer_key(request.headers.getlist("authorization"))
    async with asyncio.timeout(DATABASE_SECONDS):
        await access.admit_bearer(bearer, ("orders",))
    key = messages.read_event_id(request) if IDEMPOTENCY_HEADER in request.headers else None
    body = await _read_body(request)
    amount = None if body.amount is None else Amount(body.amount)
    try:
        receipt = await run_in_threadpool(act, bearer.shop_id, body.order_id, amount, key)
    except BankUnavailable as error:
        raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, str(error)) from None
    except KeyReused as error:
        raise Problem(
            HTTPStatus.UNPROCESSABLE_ENTITY, str(error), reason=Reason.CONFLICTING_DUPLICATE
        ) from None
    except CommandFailed as error:
        raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, str(error)) from None
    # Not 202 while Holdfast is behind: clients repeat such a request, which without a key would pay again.
    return JSONResponse(asdict(receipt), headers=NO_STORE)


async def _read_body(request: Request) -> _Body:
    messages.read_media_type(request, JSON_TYPE)
    body = await messages.read_event_data(request)
    try:
        return _Body.model_validate(normalize(_Body, decode(body)))
    except DecodeError, UnicodeDecodeError, RecursionError:
        raise invalid("the body must be a JSON object with order_id") from None
    except ValidationError as error:
        raise invalid(describe_invalid(error), list_invalid(error)) from None
