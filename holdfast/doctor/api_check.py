"""Check that an API which cannot take a dispute would delay releases."""

import time
from collections.abc import Iterator
from typing import assert_never

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
from infra.postgres.connected import find_process_sessions
from infra.settings import Settings
from workers.escrow.interruptions.api_decisions import CheckStatus
from workers.escrow.interruptions.api_store import read_check_status

_NAME = "api check"
_RISK = "so holds are released while the API is down"
# Relays check every second, and the API may have only just started.
_SETTLE_SECONDS = 2.5


def check_api_watch(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    diagnosis = _diagnose(connection)
    if not diagnosis.ok:
        time.sleep(_SETTLE_SECONDS)
        diagnosis = _diagnose(connection)
    yield diagnosis


def _diagnose(connection: Connection) -> Diagnosis:
    status, problem = read_check_status(connection)
    match status:
        case CheckStatus.ON:
            return Diagnosis(_NAME, True, "relays check the API")
        case CheckStatus.SWITCHED_OFF:
            return Diagnosis(_NAME, True, "switched off by an empty HOLDFAST_API_CHECK_URL")
        case CheckStatus.NEVER_PASSED:
            return Diagnosis(
                _NAME,
                False,
                f"the relays' HOLDFAST_API_CHECK_URL has never passed ({problem}), {_RISK}",
                "start the API, let the relays reach it, or correct that setting: see"
                " docs/operate/monitoring.md#check-the-api",
            )
        case CheckStatus.UNSET:
            if not find_process_sessions(connection, ["api"]):
                return Diagnosis(_NAME, True, "not needed, because `api` does not run")
            return Diagnosis(
                _NAME,
                False,
                f"`api` runs and no relay has HOLDFAST_API_CHECK_URL, {_RISK}",
                "set it to the API's address, as `init --api-url` does, and restart the relays",
            )
        case _:
            assert_never(status)
