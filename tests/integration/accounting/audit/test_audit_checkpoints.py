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

    def resumed_from() -> object:
        report = holdfast("audit", "--json").json
        assert {check["name"] for check in report["checks"] if not check["ok"]} == set()
        return report["proven_before"] and report["proven_before"]["link"]

    assert [resumed_from(), resumed_from()] == [None, link]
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
    assert resumed_from() is None, "a mark that nobody has signed is none"


def test_interrupted_full_audit_resumes_from_its_saved_progress(
    harness: Harness, holdfast: Holdfast, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The saved progress is signed, and is kept until a full audit completes."""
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
