"""Signed chain heads kept outside the database show whether its history has changed."""

import tracemalloc
from datetime import UTC, datetime
from pathlib import Path

import pytest
from prometheus_client import REGISTRY
from sqlalchemy import Engine, text
from structlog.testing import capture_logs

from accounting.journal.chain import HEADS_AT_ONCE, write_signed_head
from infra.crypto.chain_heads import EXPORT_FILE, Head, read_lines, sign_head
from infra.crypto.own_keys import KeyUse
from infra.keys.own import ensure_own_keys, find_own_keys
from tests.integration.accounting.audit.signing_relay import a_relay
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import wait_for_autovacuum
from workers.relay.anchor import extend_chain, sign_and_export_head


def rewrite_the_past(engine: Engine) -> None:
    """Change a posting as the owner, and rebuild the chain to match."""
    with engine.begin() as connection:
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        connection.execute(text("UPDATE postings SET booked_at = booked_at - interval '1 day'"))
        connection.execute(text("DELETE FROM chain_links"))
        connection.execute(text("DELETE FROM chain_heads"))
        connection.execute(
            text("UPDATE chain_progress SET chained_below = '0', records_below = '0', safeguards_below = '0'")
        )


def test_exported_heads_reveal_a_fully_rewritten_history(
    harness: Harness, holdfast: Holdfast, tmp_path: Path
) -> None:
    relay = a_relay(harness, tmp_path)
    file = tmp_path / EXPORT_FILE
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    harness.released_order(harness.a_shop())
    wait_for_autovacuum(harness.engine)
    extend_chain(relay)
    with capture_logs() as logged:
        sign_and_export_head(relay)
        sign_and_export_head(relay)
    assert [line["event"] for line in logged] == ["chain_head_signed"]
    assert REGISTRY.get_sample_value("holdfast_chain_rewritten") == 0
    [signed] = read_lines(file.read_text().splitlines())
    kept_keys = tmp_path / "keys.json"
    kept_keys.write_text(holdfast("keys", "public", "--json").out)
    verify = ("chain", "verify", "--against", str(file), "--keys", str(kept_keys), "--json")
    assert holdfast(*verify).json == {"ok": True, "heads": 1, "problems": []}
    assert [head["link"] for head in holdfast("chain", "heads", "--json").json] == [3], "one per source"
    assert holdfast("chain", "heads").exit_code == 0

    rewrite_the_past(harness.engine)
    wait_for_autovacuum(harness.engine)
    extend_chain(relay)
    ran = holdfast(*verify)
    assert ran.exit_code == 1
    assert [problem["link"] for problem in ran.json["problems"]] == [3]
    with capture_logs() as logged:
        sign_and_export_head(relay)
    assert [(line["event"], line["log_level"]) for line in logged] == [("chain_rewritten", "critical")]
    assert REGISTRY.get_sample_value("holdfast_chain_rewritten") == 1
    assert list(read_lines(file.read_text().splitlines())) == [signed], "nothing was signed"


def test_empty_or_malformed_file_of_heads_is_refused(holdfast: Holdfast, tmp_path: Path) -> None:
    file = tmp_path / "heads"
    for content in ("", "not a head\n"):
        file.write_text(content)
        ran = holdfast("chain", "verify", "--against", str(file))
        assert ran.exit_code == 2
        assert str(file) in ran.err


def sign_many_links(harness: Harness, count: int) -> None:
    """Replace the chain by `count` links, each with a signed head."""
    rewrite_the_past(harness.engine)
    harness.execute(
        "INSERT INTO chain_links (link_id, previous_hash, digest, total_postings, sealed_at, hash,"
        " posting_ids, row_hashes) SELECT n, :hash, :hash, n, now(), :hash, ARRAY[gen_random_uuid()],"
        " ARRAY[CAST(:hash AS bytea)] FROM generate_series(1, :count) AS n",
        hash=bytes(32),
        count=count,
    )
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
        key = find_own_keys(connection, harness.vault, KeyUse.SIGN)[0]
        for link in range(1, count + 1):
            write_signed_head(connection, sign_head(key, Head(link, bytes(32), link), datetime.now(UTC)))


@pytest.fixture
def _new_chain_afterwards(harness: Harness):
    yield
    rewrite_the_past(harness.engine)


@pytest.mark.usefixtures("_new_chain_afterwards")
@pytest.mark.release
def test_heads_beyond_one_page_are_exported_listed_and_verified(harness, holdfast, tmp_path) -> None:
    links = list(range(1, HEADS_AT_ONCE + 3))
    sign_many_links(harness, len(links))
    sign_and_export_head(a_relay(harness, tmp_path))
    exported = (tmp_path / EXPORT_FILE).read_text()
    assert [signed.head.link_id for signed in read_lines(exported.splitlines())] == links
    assert [head["link"] for head in holdfast("chain", "heads", "--json").json] == links
    assert [int(line.split()[0]) for line in holdfast("chain", "heads").out.splitlines()[3:-1]] == links

    copy = tmp_path / "saved by PowerShell"
    copy.write_text(exported, encoding="utf-16", newline="\r\n")
    with harness.engine.begin() as connection:
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        connection.execute(text(f"DELETE FROM chain_links WHERE link_id > {HEADS_AT_ONCE}"))
    missing = f"is missing, with everything after link {HEADS_AT_ONCE}"
    assert holdfast("chain", "verify", "--against", str(copy), "--json").json == {
        "ok": False,
        "heads": len(links),
        "problems": [{"link": link, "problem": missing} for link in links[-2:]],
    }


@pytest.mark.usefixtures("_new_chain_afterwards")
def test_relay_checks_a_long_chain_export_in_portions_and_reports_old_damage(harness, tmp_path) -> None:
    sign_many_links(harness, 1)
    relay = a_relay(harness, tmp_path)
    file = tmp_path / EXPORT_FILE
    sign_and_export_head(relay)
    line = file.read_bytes()
    file.write_bytes(line * 1_000 + b"\xff damaged\n" + line * 30_000 + b"\n")
    tracemalloc.start()
    try:
        sign_and_export_head(relay)
        assert tracemalloc.get_traced_memory()[1] < file.stat().st_size / 10
    finally:
        tracemalloc.stop()
    with capture_logs() as logged:
        for _ in range(10):
            sign_and_export_head(relay)
    assert not sign_and_export_head(relay), "the loop counts as stalled"
    assert [line["event"] for line in logged[-2:]] == ["chain_export_damaged"] * 2
    assert f"at byte {len(line) * 1_000} " in logged[-1]["problem"]
