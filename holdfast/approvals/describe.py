"""Proposals as text, for the operator who proposes and the one who approves."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from accounting.amounts import money
from holdfast.approvals.store import ShownProposal
from holdfast.command_names import current_name
from workers.escrow.disputes.operator_decisions import ACTIONS

# The keys under which operator actions record minor units.
_BY_SELLER: Final = frozenset({"parts", "named_fees"})
_AMOUNT_KEYS: Final = frozenset(
    {
        "amount",
        "opening",
        "owed",
        "share",
        "short",
        "netted",
        "surplus",
        "cost",
        "per_day",
        "per_withdrawal",
        "minimum",
        "holdback",
        "before",
        "after",
    }
)
# Stored values that do not explain themselves, by their key.
_MEANINGS: Final[Mapping[str, Mapping[str, str]]] = {
    "verdict": {"made": "the bank paid it", "not_made": "the bank did not pay it"},
    "borne_by": {"house": "your company"},
}


def describe_request(proposal: ShownProposal) -> str:
    """Return the proposed command under its documented name, with its options as they were typed."""
    options = (f"{name}={value}" for name, value in proposal["content"].items() if value is not None)
    return " ".join([current_name(proposal["command"]), *options])


def describe_approval(proposal: ShownProposal) -> str:
    """Return who can approve an open proposal, until when, and with which command."""
    roles = proposal["takes_role"] or ()
    return (
        f"before {proposal['expires_at']:%Y-%m-%d %H:%M} UTC, another operator with the role"
        f" {' or '.join(roles)} runs: holdfast proposal approve {proposal['proposal']}"
    )


def describe_pending(proposal: ShownProposal) -> Iterator[str]:
    """Yield the lines that a command prints if it was only proposed."""
    yield f"proposal {proposal['proposal']} needs approval; nothing is changed yet. If approved:"
    # A command that spans several transactions has no dry run, and so no known effect.
    for line in describe_effect(proposal["effect"]) or [describe_request(proposal)]:
        yield f"  {line}"
    yield describe_approval(proposal)


def format_amounts(details: Mapping[str, Any], currency: str | None = None) -> dict[str, Any]:
    """Return an operator action's details with each amount formatted in the action's currency."""
    currency = details.get("currency", currency)
    if currency is None:
        return dict(details)
    formatted = dict(details)
    for key, value in details.items():
        if key in _BY_SELLER and isinstance(value, Mapping):
            formatted[key] = {seller: money(amount_minor, currency) for seller, amount_minor in value.items()}
        elif isinstance(value, Mapping):
            formatted[key] = format_amounts(value, currency)
        elif key in _AMOUNT_KEYS and type(value) is int:
            formatted[key] = money(value, currency)
    return formatted


def format_rates(details: Mapping[str, Any]) -> dict[str, Any]:
    """Return an operator action's details with each value in basis points as a percentage."""
    formatted: dict[str, Any] = {}
    for key, value in details.items():
        if key.endswith("_bps") and type(value) is int:
            formatted["fee" if key == "fee_bps" else key.replace("_bps", "_share")] = f"{value / 100:g}%"
        else:
            formatted[key] = (
                format_rates(value) if isinstance(value, Mapping) and key not in _BY_SELLER else value
            )
    return formatted


def describe_effect(effect: Iterable[Mapping[str, Any]] | None) -> list[str]:
    """Describe what a proposal would change, one line for each action, with formatted amounts."""
    return [
        f"{action['action']} {action['subject']}: {_as_changes(format_details(action))}".removesuffix(": ")
        for action in effect or ()
    ]


def format_details(action: Mapping[str, Any]) -> dict[str, Any]:
    """Return the details of one action of a proposal's effect, with formatted amounts."""
    # An approval limit's currency is recorded in its subject.
    currency = action["subject"].rpartition(" ")[2] if action["action"] == "bound_changed" else None
    details = format_rates(format_amounts(action["details"], currency))
    if action["action"] in ACTIONS.values() and "currency" in details:
        details = _describe_decision(action["details"])
    for key in _MEANINGS.keys() & details.keys():
        details[key] = _MEANINGS[key].get(details[key], details[key])
    if isinstance(payouts := details.get("payouts"), Mapping):
        details["payouts"] = ", ".join(map(_format_payout, payouts.values()))
    # These lists can have thousands of items; an open proposal's records summarize them.
    details.pop("balances", None)
    details.pop("batch", None)
    details.pop("preview", None)
    # A dry run has only a placeholder for the approver.
    details.pop("second_operator", None)
    return details


def _describe_decision(details: Mapping[str, Any]) -> dict[str, Any]:
    """Say who gets what by a refund or a resolution. Earlier releases recorded only its parts."""
    currency = details["currency"]

    def listed(amounts_minor: Mapping[str, int], between: str) -> list[str]:
        return [
            f"{name}{between}{money(amount_minor, currency)}" for name, amount_minor in amounts_minor.items()
        ]

    refund_minor = sum(details["parts"].values())
    refund = f"Refund {money(refund_minor, currency) if refund_minor else 'nothing'} to the buyer"
    described = {
        "outcome": "; ".join([refund, *listed(details.get("kept", {}), " keeps ")]),
        "order": details.get("order"),
        "taken_from": ", ".join(listed(details["parts"], ": ")),
        "commission_returned": ", ".join(listed(details.get("named_fees", {}), ": ")),
    }
    if "earlier_refunds" in details:
        described["earlier_refunds"] = ", ".join(listed(details["earlier_refunds"], ": ")) or "none"
    if "provider_total" in details:
        described["paid_by"] = "the shop, at the card provider"
    return {name: text for name, text in described.items() if text}


def _format_payout(recorded: str) -> str:
    """Format a payout's recorded amount: `130.00 EUR`, or `13000 EUR` if an earlier release wrote it."""
    number, currency = recorded.split()
    return money(int(number), currency) if number.isdigit() else recorded


def find_changed_settings(details: Mapping[str, Any]) -> dict[str, str] | None:
    """Return the settings that an action changes, as `10% -> 12%`; None if it records no settings."""
    old = details.get("before")
    new = details.get("after")
    if not (isinstance(old, Mapping) and isinstance(new, Mapping)):
        return None
    changed = {}
    for name in {**new, **old}:
        if old.get(name) != new.get(name):
            sides = (
                "not set" if setting is None else str(setting) for setting in (old.get(name), new.get(name))
            )
            changed[name] = " -> ".join(sides)
    return changed


def _as_changes(details: Mapping[str, Any]) -> str:
    """Write the details as pairs; of old and new settings only those that differ, side by side."""
    changed = find_changed_settings(details)
    if changed is None:
        return _as_pairs(details)
    return _as_pairs(
        changed | {name: value for name, value in details.items() if name not in {"before", "after"}}
    )


def _as_pairs(details: Mapping[str, Any]) -> str:
    return " ".join(
        f"{name}=({_as_pairs(value)})" if isinstance(value, Mapping) else f"{name}={value}"
        for name, value in details.items()
        if value is not None
    )
