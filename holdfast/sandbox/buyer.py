"""
A simulated buyer, who pays orders at the simulated bank, charges them back and gets card refunds.

It only reads the database. The money arrives as the bank's signed events, as it does in production.

The bank also remembers each request's idempotency key, so every process of the API recognizes a repeat.
"""

import hashlib
import os
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

import httpx
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from accounting.amounts import Amount, money
from accounting.errors import CommandFailed
from banks.interface import KEY_HEADER
from banks.settlements.layouts import ReportRow
from banks.settlements.reports import Settlement, as_events
from banks.simulated.wire import NOTE_HEADER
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


class KeyReused(CommandFailed):
    """The idempotency key has moved money for another request."""


@dataclass(frozen=True, slots=True)
class _BankRequest:
    path: str
    body: object


@dataclass(frozen=True, slots=True)
class _Booking:
    """What the bank has booked under a key. `note` identifies the request that came first."""

    statement_lines: list[str]
    amount_minor: int
    note: str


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
    """
    All actions wait for Holdfast's booking, so that the next sees it. They raise `CommandFailed`.

    A repeat with the same `key` moves no money. If the first request paid the 70.00 that were due, the repeat
    also reports 70.00, although nothing is due any more.
    """

    engine: Engine
    bank_url: str

    def pay(self, shop_id: str, order_id: str, amount: Amount | None, key: str | None = None) -> Receipt:
        """Pay what is due, or any other amount."""
        return self._move("pay", _payment, shop_id, order_id, amount, key=key)

    def charge_back(
        self, shop_id: str, order_id: str, amount: Amount | None, key: str | None = None
    ) -> Receipt:
        """Reverse what was paid, or a part of it."""
        return self._move("chargeback", _chargeback, shop_id, order_id, amount, key=key)

    def refund(self, shop_id: str, order_id: str, amount: Amount | None, key: str | None = None) -> Receipt:
        """Have the card provider report the order's open refunds as made, or a refund of any other amount."""
        return self._move("refund", _refund, shop_id, order_id, amount, key=key)

    def _move(
        self,
        action: str,
        build_request: Callable[[AcceptedOrder, Amount | None], _BankRequest],
        shop_id: str,
        order_id: str,
        amount: Amount | None,
        *,
        key: str | None,
    ) -> Receipt:
        order = self._require_order(shop_id, order_id)
        bank_key = _digest(shop_id, key or secrets.token_hex())
        note = _digest(action, order_id, str(amount))
        failure: CommandFailed | None = None
        try:
            self._post(build_request(order, amount), bank_key, note)
        except CommandFailed as error:
            # The bank may have booked it anyway, or an earlier request with this key may have caused this.
            failure = error
        booking = self._find_booking(bank_key)
        if booking is None:
            raise failure or BankUnavailable("the simulated bank has lost its booking; see `holdfast status`")
        if booking.note != note:
            raise KeyReused("this Idempotency-Key was used for another request; send a new one")
        return Receipt(
            order_id=order_id,
            amount=booking.amount_minor,
            currency=order.currency,
            method="transfer" if order.card is None else "card",
            booked=self._await_booking(order, booking.statement_lines),
        )

    def _require_order(self, shop_id: str, order_id: str) -> AcceptedOrder:
        with self.engine.connect() as connection:
            order = find_order(connection, shop_id, order_id)
        if order is None:
            raise CommandFailed(f"shop {shop_id} has no accepted order with this id; send `order.paid` first")
        return order

    def _post(self, request: _BankRequest, key: str, note: str) -> None:
        headers = {KEY_HEADER: key, NOTE_HEADER: note}
        with self._bank() as bank:
            bank.post(request.path, json=request.body, headers=headers).raise_for_status()

    def _find_booking(self, key: str) -> _Booking | None:
        with self._bank() as bank:
            response = bank.get(f"/bookings/{key}")
            if response.status_code == HTTPStatus.NOT_FOUND:
                return None
            found = response.raise_for_status().json()
            return _Booking(found["statement_lines"], found["amount"], found["note"])

    @contextmanager
    def _bank(self) -> Iterator[httpx.Client]:
        try:
            with httpx.Client(base_url=self.bank_url, timeout=_BANK_SECONDS, trust_env=False) as client:
                yield client
        except (httpx.HTTPError, ValueError, KeyError) as error:
            raise BankUnavailable(
                f"the simulated bank at {self.bank_url} did not confirm ({type(error).__name__}), and may or"
                " may not have moved the money; see `holdfast status`"
            ) from None

    def _await_booking(self, order: AcceptedOrder, lines: list[str]) -> bool:
        deadline = time.monotonic() + _BOOKING_SECONDS
        # The money has moved. An error now would invite a repeat, which without a key moves it again.
        with suppress(SQLAlchemyError):
            while time.monotonic() < deadline:
                if poll(self.engine, lambda connection: is_booked(connection, order, lines)):
                    return True
                time.sleep(_POLL_SECONDS)
        return False


def _digest(*parts: str) -> str:
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


def _payment(order: AcceptedOrder, amount: Amount | None) -> _BankRequest:
    amount_minor = amount.minor_in(order.currency) if amount else order.due_minor
    if amount_minor <= 0:
        raise CommandFailed("nothing is due for this order; give an amount to pay it anyway")
    if order.card is not None:
        return _settlement(order, order.card, LineKind.PAYMENT, amount_minor)
    credit = _entry(order, amount_minor) | {"collection_account": order.collection_account}
    return _BankRequest("/credits", [credit])


def _chargeback(order: AcceptedOrder, amount: Amount | None) -> _BankRequest:
    if order.paid_minor <= 0:
        raise CommandFailed("the order has no payment left to charge back; pay it first")
    amount_minor = amount.minor_in(order.currency) if amount else order.paid_minor
    if amount_minor > order.paid_minor:
        raise CommandFailed(f"amount: only {money(order.paid_minor, order.currency)} can be charged back")
    if order.card is not None:
        return _settlement(order, order.card, LineKind.CHARGEBACK, -amount_minor)
    return _BankRequest("/debits", _reversals(order, amount_minor))


def _refund(order: AcceptedOrder, amount: Amount | None) -> _BankRequest:
    if order.card is None:
        raise CommandFailed("Holdfast refunds a transfer itself; send `refund.requested`")
    if order.paid_minor <= 0:
        raise CommandFailed("the order has no payment left to refund; pay it first")
    amount_minor = amount.minor_in(order.currency) if amount else order.card.open_refunds_minor
    if amount_minor <= 0:
        raise CommandFailed("no accepted refund of this order is open; give an amount to refund it anyway")
    if amount_minor > order.paid_minor:
        raise CommandFailed(f"amount: only {money(order.paid_minor, order.currency)} can be refunded")
    return _settlement(order, order.card, LineKind.REFUND, -amount_minor)


def _settlement(order: AcceptedOrder, card: Card, kind: LineKind, gross_minor: int) -> _BankRequest:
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
    return _BankRequest("/settlements", {"report": report, "account": order.account})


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
