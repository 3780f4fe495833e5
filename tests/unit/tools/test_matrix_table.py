"""The table of tested systems shows only what ran on each."""

import json
from pathlib import Path

import pytest

from tools import matrix_table
from tools.matrix_table import is_green, main, read_log, with_table

VERSIONS = "matrix: Python 3.14.8\nmatrix: RabbitMQ 4.3.6\nmatrix: PostgreSQL 18\n"
BOTH_BEGUN = "matrix: demo did not end\nmatrix: test did not end\n"
GREEN = (
    BOTH_BEGUN
    + "All 23 checks passed\nmatrix: demo passed\n"
    + "===== 6313 passed, 2 warnings in 812.34s (0:13:32) =====\nmatrix: test passed\n"
    + VERSIONS
)


def test_row_has_the_systems_versions_and_each_steps_result() -> None:
    row = read_log("bookworm:user", GREEN, today="2026-12-22")
    assert is_green(row)
    assert list(row.values()) == [
        "Debian 12, without root",
        "3.14.8",
        "4.3.6",
        "18",
        "passed",
        "passed",
        "not run",
        "2026-12-22",
    ]


@pytest.mark.parametrize(
    "log",
    [
        "",
        "E: Couldn't download the packages\n",
        BOTH_BEGUN,
        VERSIONS,
        BOTH_BEGUN + "matrix: demo passed\n" + VERSIONS,
        GREEN.replace("test passed", "test failed"),
        GREEN.replace("demo passed", "demo failed"),
    ],
    ids=[
        "nothing",
        "no system",
        "no step",
        "only versions",
        "tests never ran",
        "tests failed",
        "demo failed",
    ],
)
def test_failed_or_incomplete_log_is_not_green(log: str) -> None:
    assert not is_green(read_log("sid", log, today="2026-12-22"))


def test_skipped_step_is_shown_as_not_run() -> None:
    row = read_log("sid", "matrix: demo did not end\nmatrix: demo passed\n" + VERSIONS, today="2026-12-22")
    assert is_green(row)
    assert row["test"] == "not run"


def test_demo_only_run_does_not_inherit_the_previous_test_result(monkeypatch, tmp_path):
    monkeypatch.setattr(matrix_table, "RESULTS", tmp_path / "matrix.json")
    monkeypatch.setattr(matrix_table, "PAGE", tmp_path / "page.md")
    (tmp_path / "page.md").write_text(matrix_table.BEGIN + matrix_table.END)
    for log in (GREEN, "matrix: demo passed\n" + VERSIONS):
        (tmp_path / "sid.log").write_text(log)
        assert main([str(tmp_path), "sid"]) == 0
    assert "| 18 | passed | not run |" in (tmp_path / "page.md").read_text()


def test_aborted_run_keeps_the_systems_previous_row(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(matrix_table, "RESULTS", tmp_path / "matrix.json")
    monkeypatch.setattr(matrix_table, "PAGE", tmp_path / "page.md")
    empty = f"before\n{matrix_table.BEGIN}{matrix_table.END}after\n"
    (tmp_path / "page.md").write_text(empty)
    (tmp_path / "sid.log").write_text(GREEN)
    assert main([str(tmp_path), "sid"]) == 0
    kept = (tmp_path / "page.md").read_text()
    assert "| Debian sid | 3.14.8 | 4.3.6 | 18 | passed |" in kept
    (tmp_path / "sid.log").write_text(BOTH_BEGUN)
    assert main([str(tmp_path), "sid"]) == 1
    assert "did not end" in capsys.readouterr().out
    assert (tmp_path / "page.md").read_text() == kept


def test_documented_table_of_tested_systems_matches_the_stored_results() -> None:
    page = matrix_table.PAGE.read_text()
    kept = json.loads(matrix_table.RESULTS.read_text()) if matrix_table.RESULTS.exists() else []
    assert with_table(page, kept) == page
