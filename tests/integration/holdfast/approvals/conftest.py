"""Operators with enforced logins, the `approvals` process and a console, on each module's database."""

import os

import pytest

from holdfast.approvals import api
from tests.integration.holdfast.approvals.staff import Staff
from tests.integration.holdfast.console import office as console_office
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY


@pytest.fixture(scope="module")
def environment():
    """Settings of this module's processes; a module may override it."""
    return {"HOLDFAST_CLOSING_NOTICE_SECONDS": "0"}


@pytest.fixture(scope="module")
def staff(database_url, environment, tmp_path_factory):
    shared = {
        "HOLDFAST_BROKER_URL": "amqp://unused:unused@127.0.0.1:1/",
        "HOLDFAST_BANK_URL": "http://127.0.0.1:9",
        "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
        "HOLDFAST_PROTECTION_DAY_SECONDS": str(DAY_SECONDS),
    }
    with pytest.MonkeyPatch.context() as patch:
        for name, value in (shared | environment).items():
            patch.setenv(name, value)
        patch.setattr(api, "_POLL_SECONDS", 0.03)
        # A slow machine must not turn an outcome into "still queued".
        patch.setattr(api, "WAIT_SECONDS", 50.0)
        # Each test makes its own shop, so the books start empty.
        patch.setattr(console_office, "fill", lambda _engine: None)
        with console_office.open_office(database_url, os.environ["HOLDFAST_BROKER_URL"]) as office:
            yield Staff(office, tmp_path_factory.mktemp("staff"))
