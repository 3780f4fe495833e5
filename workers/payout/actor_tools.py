"""Builds what the payout actors need from the settings: bank client, password hasher and thread pools."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from infra.crypto.passwords import Passwords
from infra.crypto.webauthn import RelyingParty
from infra.settings import Environment
from infra.startup import WrongDeployment
from ledger.states import Purpose
from workers.payout.bank import HttpBank
from workers.payout.identity.passwords.checked import Requests
from workers.payout.identity.passwords.handlers import PasswordTools
from workers.payout.transfers.life_cycle import TransferTools
from workers.runtime.process import WorkerProcess

# Password checks are memory-hard and bank calls block on I/O, so each has its own bounded thread pool.
_BANK_THREADS = 8
# How long a submitted instruction may stay in transit to the bank.
_ARRIVAL_SECONDS = 60.0


def build_transfer_tools(process: WorkerProcess) -> TransferTools:
    settings = process.settings
    if settings.bank_url is None:
        raise WrongDeployment("no bank is configured for payouts: set HOLDFAST_BANK_URL")
    return TransferTools(
        HttpBank(str(settings.bank_url), timeout_s=settings.bank_timeout_seconds),
        process.vault,
        ThreadPoolExecutor(_BANK_THREADS, "bank"),
        # The status query and the submission each take at most twice the timeout.
        arrival_seconds=_ARRIVAL_SECONDS + 4 * settings.bank_timeout_seconds,
    )


def build_password_tools(process: WorkerProcess, requests: Mapping[Purpose, Requests]) -> PasswordTools:
    settings = process.settings
    if settings.peppers is None and settings.environment is Environment.PRODUCTION:
        raise WrongDeployment(
            "HOLDFAST_PASSWORD_PEPPERS: production needs a pepper, see docs/reference/settings.md"
        )
    return PasswordTools(
        passwords=Passwords(
            memory_kib=settings.argon2_memory_kib,
            iterations=settings.argon2_iterations,
            parallelism=settings.argon2_parallelism,
            concurrency=settings.password_threads,
            peppers=settings.peppers,
        ),
        opener=process.keys.opener,
        pool=ThreadPoolExecutor(settings.password_threads, "password"),
        requests=requests,
        vault=process.vault,
        page=None if settings.sellers_url is None else RelyingParty(settings.sellers_url),
    )
