"""Orders that compete for one balance: those of a large seller, and card orders."""

import hashlib
import json
import secrets
from collections.abc import Sequence
from itertools import cycle

from installed import Holdfast
from lifecycle import TRANSFERS, System, Trade
from statement import fill_suspense

from clients import CURRENCY, SHOP, Order, credit_of, make_order
from holdfast.sandbox.private_bank import BANK_ID
from schemas.provider_settled import MAX_LINES_PER_PART

_PROVIDER = "bench-cards"
_FEE_MINOR = 25
_DEPOSIT_MINOR = 100_000_000
_every_other = cycle(("s-large", None))

ONE_LARGE_SELLER = Trade(lambda: make_order(next(_every_other)), TRANSFERS.fund)


def accept_cards(holdfast: Holdfast) -> Trade:
    """Register a card provider, and pay in a deposit for its fees."""
    holdfast.run_approved("provider", "add", _PROVIDER, "--shop", SHOP, "--format", "generic")
    deposit = credit_of(make_order()) | {"amount": _DEPOSIT_MINOR}
    fill_suspense(holdfast, [deposit])
    entry = (BANK_ID, deposit["statement_line"])
    holdfast.run_approved("shop", "deposit", *entry, "--shop", SHOP, "--why", "benchmark")
    return Trade(_make_card_order, _settle)


def _make_card_order() -> Order:
    return make_order() | {"provider": _PROVIDER, "provider_reference": f"pi_{secrets.token_hex(8)}"}


def _settle(system: System, orders: Sequence[Order], _batch_size: int) -> None:
    """Publish the provider's reports for these orders, and the credits of their net sums."""
    for start in range(0, len(orders), MAX_LINES_PER_PART):
        lines = [
            {
                "line_id": order["order_id"],
                "kind": "payment",
                "reference": order["provider_reference"],
                "gross": order["amount"],
                "fee": _FEE_MINOR,
                "net": order["amount"] - _FEE_MINOR,
            }
            for order in orders[start : start + MAX_LINES_PER_PART]
        ]
        report = {
            "provider": _PROVIDER,
            "format": "generic",
            "settlement_id": f"po_{secrets.token_hex(8)}",
            "currency": CURRENCY,
            "net": sum(line["net"] for line in lines),
            "line_count": len(lines),
            "digest": hashlib.sha256(json.dumps(lines).encode()).hexdigest(),
            "lines": lines,
        }
        paid = {"amount": report["net"], "bank_reference": f"PAYOUT {report['settlement_id']}"}
        system.bank.publish("provider.settled", [report], batch_size=1)
        system.bank.publish("bank.credited", [credit_of(orders[start]) | paid], batch_size=1)
