"""
The bank that runs beside an installation: the simulated one, or the connector to real banks.

`HOLDFAST_BANK=iso20022 holdfast up` runs the connector, with local folders in place of a bank's. With
`HOLDFAST_BANK=by-hand`, operators carry its files.
"""

import base64
import secrets
from collections.abc import Mapping
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from holdfast.launcher.catalogue import PROCESSES, SIMULATED_BANK, python_command
from holdfast.sandbox.process_states import ACCOUNTS_PROCESS, BANK_PROCESS
from holdfast.sandbox.variables import (
    BANK_KEY_VARIABLE,
    BANK_PROFILE_VARIABLE,
    CONNECTOR_VARIABLE,
    JOURNAL_VARIABLE,
)
from infra.files import secret, write_whole

BANK_ID = "sim"
_CONNECTOR = "iso20022"
_BY_HAND = "by-hand"

# The account is the default one of PyPI's `mock-bank`, so the two work together without configuration.
_PROFILE = """# Made by `holdfast up` and yours from then on; docs/operate/banks.md explains it.

# Statements of any account are read.
any_account = true

[bank]
id = "{bank_id}"
time_zone = "UTC"
holidays = []
signing_key = "{signing_key}"
{by_hand}
[[accounts]]
id = "NL41MOCK0000000001"
currency = "EUR"
holder = "ACME Corporation"

[payments]
initiating_party = "ACME Corporation"
umlauts = "plain"
{timing}

[statements]
every_business_day = false

[folders]
settle_seconds = 1
"""


class PrivateBank:
    """The selected bank and its environment."""

    def __init__(self, folder: Path, secrets_folder: Path, caller: Mapping[str, str]) -> None:
        """Configure the bank; nothing is written until `environment` is called."""
        self._folder = folder
        self._key_file = secrets_folder / "bank.key"
        self._given_profile = caller.get(BANK_PROFILE_VARIABLE)
        self.is_connector = caller.get(CONNECTOR_VARIABLE) in (_CONNECTOR, _BY_HAND)
        self._is_by_hand = caller.get(CONNECTOR_VARIABLE) == _BY_HAND

    def commands(self) -> dict[str, tuple[str, ...]]:
        """Return the bank's commands by process name."""
        if not self.is_connector:
            return {BANK_PROCESS: SIMULATED_BANK.command}
        return {
            BANK_PROCESS: PROCESSES[BANK_PROCESS].command,
            ACCOUNTS_PROCESS: python_command("holdfast.sandbox.bank_accounts"),
        }

    def environment(self) -> dict[str, str]:
        """Return the bank's own environment variables, creating its signing key and any profile first."""
        secret(self._key_file, random_key)
        variables = {
            JOURNAL_VARIABLE: str(self._folder / "journal"),
            BANK_KEY_VARIABLE: str(self._key_file),
        }
        if self.is_connector:
            variables[BANK_PROFILE_VARIABLE] = self._given_profile or str(self._make_profile())
        return variables

    def public_key(self) -> str:
        """Return the public key that Holdfast verifies the bank's events with."""
        seed = base64.b64decode(secret(self._key_file, random_key))
        public = Ed25519PrivateKey.from_private_bytes(seed).public_key()
        return base64.b64encode(public.public_bytes_raw()).decode()

    def _make_profile(self) -> Path:
        path = self._folder / ("by-hand.toml" if self._is_by_hand else "profile.toml")
        for name in ("out", "in"):
            (self._folder / name).mkdir(parents=True, exist_ok=True)
        if not path.exists():
            profile = _PROFILE.format(
                bank_id=BANK_ID,
                signing_key=self._key_file,
                by_hand="by_hand = true\n" if self._is_by_hand else "",
                timing="at_most = 200" if self._is_by_hand else "every_seconds = 2",
            )
            write_whole(path, profile)
        return path


def random_key() -> str:
    return base64.b64encode(secrets.token_bytes(32)).decode()
