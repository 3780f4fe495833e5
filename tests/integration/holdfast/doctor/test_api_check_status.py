"""`holdfast doctor` and the exporter show whether an API that is down would delay releases."""

from types import SimpleNamespace

import pytest

from holdfast.doctor.api_check import check_api_watch
from holdfast.monitoring.gauges import GAUGES
from infra.postgres.engine import create_database_engine
from infra.settings import load_settings, parse_settings
from workers.relay.api_check import ApiWatch
from workers.relay.loops import _plan_api_check

[GAUGE] = [gauge for gauge in GAUGES if gauge.name == "holdfast_api_check"]
SETTINGS = {
    "HOLDFAST_BROKER_URL": "amqp://127.0.0.1",
    "HOLDFAST_DATABASE_URL": "postgresql:///holdfast",
    "HOLDFAST_ENCRYPTION_KEY": "A" * 43 + "=",
}


@pytest.fixture(autouse=True)
def _no_earlier_check(harness, monkeypatch):
    monkeypatch.setattr("holdfast.doctor.api_check._SETTLE_SECONDS", 0)
    yield
    harness.execute("DELETE FROM api_check")


@pytest.fixture
def running_api(database_url, monkeypatch):
    for variable, value in SETTINGS.items():
        monkeypatch.setenv(variable, value)
    engine = create_database_engine(load_settings(database_url=database_url), application_name="holdfast-api")
    with engine.connect():
        yield
    engine.dispose()


def run_relay(engine, **variables):
    """Run the check's loop once, in a relay that has no address."""
    _plan_api_check(SimpleNamespace(engine=engine, settings=parse_settings(SETTINGS | variables))).act()


def check(engine, problem):
    ApiWatch(engine, SimpleNamespace(check_url="api", find_problem=lambda: problem)).check()


def examine(engine):
    """Return the gauge's status and the doctor's finding."""
    with engine.connect() as connection:
        [sample] = GAUGE.read(connection).samples
        [diagnosis] = check_api_watch(connection, None)
    return sample.labels["status"], diagnosis


def test_installation_without_an_api_needs_no_check(engine):
    run_relay(engine)
    status, diagnosis = examine(engine)
    assert status == "unset"
    assert diagnosis.ok


@pytest.mark.usefixtures("running_api")
def test_running_api_fails_doctor_if_the_setting_is_absent_but_not_if_it_is_empty(engine):
    run_relay(engine, HOLDFAST_API_CHECK_URL="")
    status, diagnosis = examine(engine)
    assert status == "switched_off"
    assert diagnosis.ok

    run_relay(engine)
    status, diagnosis = examine(engine)
    assert status == "unset"
    assert not diagnosis.ok


def test_address_fails_doctor_until_it_passes(engine):
    check(engine, "status 404")
    status, diagnosis = examine(engine)
    assert status == "never_passed"
    assert not diagnosis.ok
    assert "status 404" in diagnosis.detail

    check(engine, None)
    status, diagnosis = examine(engine)
    assert status == "on"
    assert diagnosis.ok


def test_removing_an_address_that_never_passed_ends_the_finding(engine):
    check(engine, "status 404")
    run_relay(engine)
    _, diagnosis = examine(engine)
    assert diagnosis.ok
