"""An audit signs a checkpoint of what it verified, and the next audit resumes from it."""

from pathlib import Path

import pytest
from sqlalchemy import text

from accounting.audit import signed_checkpoints, verification
from accounting.errors import CommandFailed
from infra.keys.own import ensure_own_keys
from tests.integration.accounting.audit.marks_of_audits import a_relay
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.events import register_signers
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import wait_for_autovacuum
from workers.relay.anchor import extend_chain, sign_and_export_head

pytestmark = pytest.mark.release


def test_audit_resumes_from_the_signed_checkpoint(
    harness: Harness, holdfast: Holdfast, tmp_path: Path
) -> None:
    relay = a_relay(harness, tmp_path)
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    harness.released_order(harness.a_shop())
    wait_for_autovacuum(harness.engine)
    extend_chain(relay)
    sign_and_export_head(relay)
    with harness.engine.begin() as connection:
        register_signers(connection)
        link = connection.execute(text("SELECT max(link_id) FROM chain_heads")).scalar_one()

    def what_it_went_on_from() -> object:
        said = holdfast("audit", "--json").json
        assert {check["name"] for check in said["checks"] if not check["ok"]} == set()
        return said["proven_before"] and said["proven_before"]["link"]

    assert [what_it_went_on_from(), what_it_went_on_from()] == [None, link]
    assert "skipped: what was verified" in holdfast("audit").out.splitlines()[-1]
    full = holdfast("audit", "--full", "--json").json
    assert full["proven_before"] is None
    assert f"all {len(full['checks'])} invariants hold" in holdfast("audit", "--full").out
    with harness.engine.begin() as connection:
        connection.execute(
            text("""
                UPDATE proven_marks SET content = replace(content, '"records_below": ', '"records_below": 1')
                WHERE mark_id = (SELECT max(mark_id) FROM proven_marks)
            """)
        )
    assert what_it_went_on_from() is None, "a mark that nobody has signed is none"


def test_a_full_audit_goes_on_where_one_broke_off(
    harness: Harness, holdfast: Holdfast, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What it rests on is signed, and lasts until one has come to its end."""
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    harness.released_order(harness.a_shop())
    with harness.engine.begin() as connection:
        register_signers(connection)

    def resumed() -> int:
        return int(holdfast("audit", "--full", "--json").json["resumed_messages"])

    def break_off(*_: object) -> None:
        raise CommandFailed("the terminal was closed")

    monkeypatch.setattr(signed_checkpoints, "KEEP_SECONDS", 0.0)
    for forgery, goes_on in (("content", True), ("replace(content, '[', '[1')", False)):
        with monkeypatch.context() as breaking:
            breaking.setattr(verification, "prove_heads", break_off)
            assert "the terminal was closed" in holdfast("audit", "--full").err
        harness.execute(f"UPDATE proven_marks SET content = {forgery} WHERE is_progress")
        assert (resumed() > 0) is goes_on
        assert resumed() == 0
