"""Shared support for dispute and refund tests: holds in each state, and their rows."""

from collections.abc import Iterable
from typing import Any

from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import EmittedEvent, Harness

SELLER = "s-1"


def types(emitted: Iterable[EmittedEvent]) -> list[str]:
    return sorted(event.type for event in emitted)


def only_event(emitted: Iterable[EmittedEvent], type_: str) -> EmittedEvent:
    """Return the one event of this type."""
    [found] = [event for event in emitted if event.type == type_]
    return found


def held_order(harness: Harness, shop: str, *, funded: bool = True, **order: Any) -> dict[str, Any]:
    """An order of 100.00 CNY for one seller, held; `splits` names others."""
    data = order_data(**order)
    harness.send_orders(order_paid(shop, data))
    if funded:
        harness.send_bank_events(bank_credited(credit_data(data)))
    return data


def state_of(harness: Harness, order: dict[str, Any], seller: str = SELLER) -> str:
    return str(_of_hold(harness, order, seller, "state"))


def refunded_of(harness: Harness, order: dict[str, Any], seller: str = SELLER) -> int:
    return int(_of_hold(harness, order, seller, "refunded_minor"))


def is_funded(harness: Harness, order: dict[str, Any]) -> bool:
    return bool(
        harness.value("SELECT funded_at IS NOT NULL FROM payments WHERE order_id = :o", o=order["order_id"])
    )


def refund_state(harness: Harness, refund_id: str) -> str:
    return str(harness.value("SELECT state FROM refunds WHERE refund_id = :id", id=refund_id))


def dispute_state(harness: Harness, dispute_id: str) -> str:
    return str(harness.value("SELECT state FROM disputes WHERE dispute_id = :id", id=dispute_id))


def owed_by(harness: Harness, shop: str, seller: str = SELLER) -> int:
    rows = harness.execute(
        "SELECT owed_minor FROM receivables WHERE (shop_id, seller_id) = (:shop, :seller)",
        shop=shop,
        seller=seller,
    )
    return int(rows[0].owed_minor) if rows else 0


def disputed(harness: Harness, shop: str, order: dict[str, Any], **dispute: Any) -> str:
    """Open a dispute and return its id."""
    dispute_id = fresh("d")
    emitted = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id, **dispute))
    assert "dispute.accepted" in types(emitted)
    return dispute_id


def make_due(harness: Harness, shop: str, order: dict[str, Any]) -> None:
    """Let the protection period pass, without firing the timer."""
    harness.pass_protection(shop, order["order_id"])


def released_now(harness: Harness, shop: str, order: dict[str, Any]) -> list[EmittedEvent]:
    make_due(harness, shop, order)
    return harness.fire_timers("release_hold")


def charged_back(harness: Harness, order: dict[str, Any], **debit: Any) -> list[EmittedEvent]:
    return harness.send_bank_events(bank_debited(debit_data(order, **debit)))


def credited_again(harness: Harness, order: dict[str, Any]) -> list[EmittedEvent]:
    return harness.send_bank_events(bank_credited(credit_data(order)))


def hold_that_is(
    harness: Harness, shop: str, state: str, *, funded: bool = True
) -> tuple[dict[str, Any], str]:
    """
    Bring a hold into a state; return its order and the id of its open dispute, if it has one.

    A refunded hold still has an open dispute, because it was refunded while frozen.
    """
    order = held_order(harness, shop, funded=funded)
    dispute_id = ""
    if state in {"frozen", "refunded"}:
        dispute_id = disputed(harness, shop, order)
    if state == "refunded":
        harness.send_buyer_requests(refund_requested(shop, order, {SELLER: order["amount"]}))
    if state == "released":
        released_now(harness, shop, order)
    assert state_of(harness, order) == state
    harness.emitted.clear()
    return order, dispute_id


def resolved(
    harness: Harness, shop: str, dispute_id: str, refunds: dict[str, int] | None = None
) -> list[EmittedEvent]:
    return harness.send_buyer_requests(dispute_resolved(shop, dispute_id, refunds))


def a_part_is_taken_back(harness: Harness, shop: str) -> None:
    """Reverse a part of a credit on a registered bank account."""
    harness.execute("""
        INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban)
        VALUES ('sim', 'ACC', 'acc', 'CNY', 'clients', false)
    """)
    order = order_data(splits={fresh("s"): 900})
    credit = credit_data(order, account="acc")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit))
    harness.send_bank_events(bank_debited(debit_data(order, amount=300, takes_back=credit["statement_line"])))


def _of_hold(harness: Harness, order: dict[str, Any], seller: str, column: str) -> object:
    return harness.value(
        f"SELECT {column} FROM holds WHERE (order_id, seller_id) = (:order, :seller)",
        order=order["order_id"],
        seller=seller,
    )


def paid_order(harness: Harness, shop: str, **order: Any) -> tuple[dict[str, Any], str]:
    """An order that is held and confirmed, and the statement line that paid it."""
    data = order_data(**order)
    line = fresh("line")
    harness.send_orders(order_paid(shop, data))
    harness.send_bank_events(bank_credited(credit_data(data, statement_line=line)))
    return data, line


def taken(harness: Harness, order: dict[str, Any], line: str, amount: int) -> list[EmittedEvent]:
    return harness.send_bank_events(bank_debited(debit_data(order, amount=amount, takes_back=line)))


def comes_again(harness: Harness, order: dict[str, Any], amount: int) -> list[EmittedEvent]:
    return harness.send_bank_events(bank_credited(credit_data(order, amount=amount)))
