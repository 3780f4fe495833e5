"""The database owner is no operator. Its commands must still leave a passing audit."""

import pytest

from accounting.actions.policy import Approval
from holdfast.approvals.catalogue import all_policies
from tests.integration.accounting.retention.retention_support import catch_up, sign_chain
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.command_support.proven import Team, runner
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.stepped_clock import stepped_clock


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    return tmp_path_factory.mktemp("archive")


@pytest.fixture(scope="module")
def _old_order(database_url):
    with stepped_clock(database_url) as clock, database_engine(database_url) as engine:
        clock.run()
        clock.step(-60 * DAY_SECONDS)
        harness = Harness(engine)
        shop = harness.a_shop()
        harness.platform(shop)
        harness.released_order(shop)
        catch_up(harness)
        harness.execute("DELETE FROM outbox")
        harness.close()
        clock.run()
        yield


@pytest.fixture
def owner(_old_order, database_url, harness, archive, monkeypatch, capsys):
    """Run a command as the owner, on a database that identifies its two operators by login."""
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    monkeypatch.setenv("HOLDFAST_ARCHIVE_FOLDER", str(archive))
    monkeypatch.setenv("HOLDFAST_RETAIN_EVENTS_DAYS", "30")
    team = Team(database_url, runner(monkeypatch, capsys))

    def run(*arguments, exit_code=0):
        ran = team.owner()(*arguments)
        assert ran.exit_code == exit_code, ran.err + ran.out
        return ran

    if not harness.value("SELECT count(*) FROM operators"):
        run("migrate")
        for name in ("ada", "ben"):
            run("operator", "add", name, "--login", team.login(name).login, "--role", "admin")
    assert harness.value("SELECT proven_since FROM deployment") is not None
    return run


def _retain(owner, harness):
    for _ in range(2):
        sign_chain(harness)
        owner("retention", "run")
    assert harness.value("SELECT count(*) FROM events WHERE type = 'hold.released'") == 0


def _replay(owner, _harness):
    owner("recover", "replay", "--why", "restored", "--since", "2026-01-01T00:00:00Z", "--no-wait")
    owner("recover", "replay", "--why", "too long", "--cancel")


def _resume_without_bank(owner):
    two = ("--operator", "ada", "--second-operator", "ben")
    resumed = owner("recover", "resume", "--override", "bank", "--why", "all sent again", *two, "--json")
    assert resumed.json["losses"] == 1


def _resume(owner, harness):
    with harness.engine.begin() as connection:
        record_a_loss(connection)
    _resume_without_bank(owner)


def _declare(owner, _harness):
    owner("recover", "declare", "--since", "2026-01-01T00:00:00Z", "--why", "a snapshot")
    owner("recover", "declare", "--since", "2999-01-01T00:00:00Z", "--why", "a typing error", exit_code=2)
    _resume_without_bank(owner)


def _reseal(owner, harness):
    harness.execute("SET LOCAL session_replication_role = replica; UPDATE postings SET xact = '9000000000'")
    assert owner("recover", "rebuild-rollup", "--why", "loaded from a dump", "--json").json["postings"] > 0


def _republish(owner, harness):
    harness.execute(
        "INSERT INTO connector.settlement_parts (event_id, file, data, published_at)"
        " VALUES ('part-1', 'report.csv', '{}', clock_timestamp())"
    )
    since = ("--since", "2026-01-01T00:00:00Z")
    assert (
        owner("recover", "republish-statements", *since, "--why", "lost", "--json").json["report_parts"] == 1
    )


def _retire_connector(owner, harness):
    harness.execute("INSERT INTO connector.journal (bank_id) VALUES ('sim')")
    assert owner("bank", "retire-connector", "--why", "replaced", "--json").json["bank"] == "sim"


_USES = {
    "bank retire-connector": _retire_connector,
    "retention run": _retain,
    "migrate": lambda owner, _: owner("migrate", "--finalize"),
    "database roles": lambda owner, _: owner("database", "roles"),
    "recover declare": _declare,
    "recover replay": _replay,
    "recover republish-statements": _republish,
    "recover resume": _resume,
    "recover reseal": _reseal,
}


@pytest.mark.parametrize(
    "command", [name for name, policy in all_policies().items() if policy.approval is Approval.OWNER]
)
def test_the_audit_passes_after_each_command_of_the_owner(command, owner, harness):
    _USES[command](owner, harness)
    sign_chain(harness)
    owner("audit")


def test_retention_reports_a_missing_archive_file_until_it_is_restored(owner, harness, archive):
    _retain(owner, harness)
    [file] = archive.iterdir()
    content = file.read_bytes()
    file.write_bytes(content[:-1])
    assert f"{file.name} was changed" in owner("retention", "run", exit_code=1).err
    file.unlink()
    lost = owner("retention", "run", "--json", exit_code=1)
    assert lost.json["problems"] == [f"{file.name} is missing"]
    file.write_bytes(content)
    owner("retention", "run")
