"""
A simulated buyer, who pays orders at the simulated bank and charges them back.

It only reads the database. The money arrives as the bank's signed events, as it does in production.
"""

import os
import secrets
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import httpx
from sqlalchemy import Engine

from accounting.amounts import Amount, money
from accounting.errors import CommandFailed
from banks.settlements.layouts import ReportRow
from banks.settlements.reports import Settlement, as_events
from holdfast.sandbox.buyer_store import AcceptedOrder, Card, find_order, is_booked
from holdfast.sandbox.variables import SIMULATED_BANK_VARIABLE
from infra.postgres.polling import poll
from infra.settings import Environment, Settings
from schemas.provider_settled import LineKind

_BANK_SECONDS: Final = 10.0
_BOOKING_SECONDS: Final = 20.0
_POLL_SECONDS: Final = 0.1


class BankUnavailable(CommandFailed):
    """The simulated bank did not confirm the request."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """What the bank has moved; `amount` is in minor units. `booked` is false while Holdfast is behind."""

    order_id: str
    amount: int
    currency: str
    method: str
    booked: bool


def simulated_bank_url(settings: Settings) -> str | None:
    """Return the address of the simulated bank that `holdfast up` started, if there is one."""
    if settings.environment is Environment.PRODUCTION:
        return None
    return os.environ.get(SIMULATED_BANK_VARIABLE) or None


@dataclass(frozen=True, slots=True)
class Buyer:
    """Both actions wait for Holdfast's booking, so that the next sees it. They raise `CommandFailed`."""

    engine: Engine
    bank_url: str

    def pay(self, shop_id: str, order_id: str, amount: Amount | None) -> Receipt:
        """Pay what is due, or any other amount."""
        order = self._require_order(shop_id, order_id)
        amount_minor = amount.minor_in(order.currency) if amount else order.due_minor
        if amount_minor <= 0:
            raise CommandFailed("nothing is due for this order; give an amount to pay it anyway")
        if order.card is not None:
            lines = self._settle(order, order.card, LineKind.PAYMENT, amount_minor)
        else:
            credit = _entry(order, amount_minor) | {"collection_account": order.collection_account}
            lines = self._post("/credits", [credit])
        return self._await_booking(order, amount_minor, lines)

    def charge_back(self, shop_id: str, order_id: str, amount: Amount | None) -> Receipt:
        """Reverse what was paid, or a part of it."""
        order = self._require_order(shop_id, order_id)
        if order.paid_minor <= 0:
            raise CommandFailed("the order has no payment left to charge back; pay it first")
        amount_minor = amount.minor_in(order.currency) if amount else order.paid_minor
        if amount_minor > order.paid_minor:
            raise CommandFailed(f"amount: only {money(order.paid_minor, order.currency)} can be charged back")
        if order.card is not None:
            lines = self._settle(order, order.card, LineKind.CHARGEBACK, -amount_minor)
        else:
            lines = self._post("/debits", _reversals(order, amount_minor))
        return self._await_booking(order, amount_minor, lines)

    def _require_order(self, shop_id: str, order_id: str) -> AcceptedOrder:
        with self.engine.connect() as connection:
            order = find_order(connection, shop_id, order_id)
        if order is None:
            raise CommandFailed(f"shop {shop_id} has no accepted order with this id; send `order.paid` first")
        return order

    def _settle(self, order: AcceptedOrder, card: Card, kind: LineKind, gross_minor: int) -> list[str]:
        """Have the provider settle one line. It takes no fee, which a new shop could not cover."""
        name = secrets.token_hex(8)
        line = ReportRow(
            line_id=f"txn_{name}",
            kind=kind,
            reference=card.reference,
            gross=gross_minor,
            fee=0,
            net=gross_minor,
        )
        [(_, report)] = as_events(
            Settlement(
                provider=card.provider,
                format=card.format,
                settlement_id=f"po_{name}",
                currency=order.currency,
                lines=(line,),
            )
        )
        return self._post("/settlements", {"report": report, "account": order.account})

    def _post(self, path: str, body: object) -> list[str]:
        try:
            response = httpx.post(self.bank_url + path, json=body, timeout=_BANK_SECONDS, trust_env=False)
            return list(response.raise_for_status().json()["statement_lines"])
        except (httpx.HTTPError, ValueError, KeyError) as error:
            raise BankUnavailable(
                f"the simulated bank at {self.bank_url} did not confirm ({type(error).__name__});"
                " see `holdfast status`"
            ) from None

    def _await_booking(self, order: AcceptedOrder, amount_minor: int, lines: Sequence[str]) -> Receipt:
        deadline = time.monotonic() + _BOOKING_SECONDS
        while not (booked := poll(self.engine, lambda connection: is_booked(connection, order, lines))):
            if time.monotonic() > deadline:
                break
            time.sleep(_POLL_SECONDS)
        method = "transfer" if order.card is None else "card"
        return Receipt(
            order_id=order.order_id,
            amount=amount_minor,
            currency=order.currency,
            method=method,
            booked=booked,
        )


def _entry(order: AcceptedOrder, amount_minor: int) -> dict[str, object]:
    return {
        "bank_reference": order.bank_reference,
        "amount": amount_minor,
        "currency": order.currency,
        "account": order.account,
    }


def _reversals(order: AcceptedOrder, amount_minor: int) -> list[dict[str, object]]:
    """Return one debit for each credit that is needed to reach the amount."""
    debits = []
    for line, left_minor in order.credits:
        if part_minor := min(left_minor, amount_minor):
            debits.append(_entry(order, part_minor) | {"kind": "reversal", "takes_back": line})
            amount_minor -= part_minor
    return debits
