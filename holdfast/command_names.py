"""
The names under which some commands are stored.

Proposals keep the first name that a command had, such as `claim add`, so its policy has that name too.
"""

from collections.abc import Mapping
from typing import Final

# By documented name.
_STORED_NAMES: Final = {
    "clawback": "claim",
    "limit": "bound",
    "recover import": "recover adopt",
    "recover rebuild-rollup": "recover reseal",
    "refund resolve": "refund end",
    "shop payout resolve": "shop payout end",
    "shop remaining": "shop rest",
    "suspense resolve": "suspense end",
    "withdrawal resolve": "withdrawal end",
}
_CURRENT_NAMES: Final = {stored: current for current, stored in _STORED_NAMES.items()}


def released_name(command: str) -> str:
    """Return the name that policies and proposals use: `claim add` for `clawback add`."""
    return _translate(command, _STORED_NAMES)


def current_name(command: str) -> str:
    """Return the documented name: `clawback add` for `claim add`."""
    return _translate(command, _CURRENT_NAMES)


def _translate(command: str, names: Mapping[str, str]) -> str:
    for prefix, replacement in names.items():
        if f"{command} ".startswith(f"{prefix} "):
            return replacement + command.removeprefix(prefix)
    return command
