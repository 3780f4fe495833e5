"""Check that the bank responds."""

from collections.abc import Iterator

from accounting.actions.policy import Resource
from holdfast.doctor.diagnosis import Diagnosis, settings_of
from holdfast.doctor.environment import ASK_ADMINISTRATOR, is_operator, not_set
from workers.payout.bank import BankUnavailable, HttpBank


def check_bank() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.NOTHING)
    if settings is None:
        return
    if settings.bank_url is None:
        if is_operator():
            yield not_set("bank", "bank_url", ASK_ADMINISTRATOR)
        else:
            yield Diagnosis(
                "bank", False, "payouts need a bank, and this shell names none", "set HOLDFAST_BANK_URL"
            )
        return
    place = f"{settings.bank_url.host}:{settings.bank_url.port}"
    bank = HttpBank(str(settings.bank_url), timeout_s=settings.bank_timeout_seconds)
    try:
        bank.returns_after(0, 1)
    except BankUnavailable as error:
        yield Diagnosis("bank", False, f"{place}: {error}", "start it, or check HOLDFAST_BANK_URL")
    else:
        yield Diagnosis("bank", True, f"reachable at {place}")
    finally:
        bank.close()
