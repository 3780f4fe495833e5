"""The connector is killed at each step of `bank files take`; each payment is still in exactly one file."""

import pytest

from banks.iso20022.transport.upload_stages import Resolution
from infra.failpoints import CRASH_AT_VARIABLE, CRASH_EXIT_CODE
from tests.integration.banks.iso20022.conftest import connector
from tests.integration.banks.iso20022.connector_process import START_SECONDS, environment, running
from tests.integration.conftest import engine, harness, make_harness
from tests.workflow_support.takes import (
    PROFILE_BY_HAND,
    TAKE_PLACES,
    ask,
    downloads,
    payments_in,
    resolve,
    unknown_files,
)

__all__ = ["connector", "engine", "environment", "harness", "make_harness", "running"]


@pytest.mark.parametrize("place", TAKE_PLACES)
def test_connector_killed_during_a_manual_download_exports_each_payment_once(
    running, connector, harness, place
):
    (running.folder / "bank.toml").write_text(PROFILE_BY_HAND)
    connector.execute("DELETE FROM connector.calendars")
    running.start(**{CRASH_AT_VARIABLE: place})
    running.wait(lambda: connector.query("SELECT bank_id FROM connector.calendars WHERE by_hand IS NOT NULL"))
    running.pay("w-1")
    first = ask(harness)
    assert running.child.wait(START_SECONDS) == CRASH_EXIT_CODE
    running.start()
    first.wait(harness.engine)
    files = downloads(harness, first)
    for file in unknown_files(connector):
        resolve(harness, file, Resolution.RESEND)
    running.pay("w-2")
    second = ask(harness, "ben")
    second.wait(harness.engine)
    assert payments_in(files + downloads(harness, second)) == ["w-1", "w-2"]
    assert list((running.folder / "out").iterdir()) == []
