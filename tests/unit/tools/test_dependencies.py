"""A dependency audit that could not run never counts as passed."""

import json
from pathlib import Path

import pytest

from tools import dependencies
from tools.dependencies import Verdict, format_verdict, parse_report, worst

LOCK = "runtime.lock"

CLEAN = {"name": "pika", "version": "1.3.2", "vulns": []}
WEAK = CLEAN | {"name": "weak", "vulns": [{"id": "CVE-1", "fix_versions": ["2.0"]}]}
UNKNOWN = {"name": "lost", "skip_reason": "not found"}


def report(*packages: object) -> str:
    return json.dumps({"dependencies": packages, "fixes": []})


def test_packages_without_known_vulnerabilities_pass() -> None:
    lines, exit_code = format_verdict(LOCK, parse_report(report(CLEAN, CLEAN)), required=True)
    assert len(lines) == 1
    assert exit_code == 0
    assert "no known vulnerability in the 2 packages" in lines[0]


def test_known_vulnerability_fails_and_names_the_fix() -> None:
    lines, exit_code = format_verdict(LOCK, parse_report(report(CLEAN, WEAK, UNKNOWN)), required=False)
    assert exit_code == 1
    assert lines[1:] == ["weak 1.3.2: CVE-1, fixed in 2.0"]


@pytest.mark.parametrize("output", ["", "Traceback", report(UNKNOWN), report(CLEAN, UNKNOWN), report(), "[]"])
def test_unreachable_index_is_reported_and_fails_a_required_audit(output: str) -> None:
    verdict = parse_report(output)
    assert not verdict.complete
    lines, exit_code = format_verdict(LOCK, verdict, required=False)
    assert "NOT AUDITED" in lines[0]
    assert exit_code == 2, "no pass"
    assert format_verdict(LOCK, verdict, required=True)[1] == 1


def test_audit_of_no_packages_is_incomplete() -> None:
    assert not Verdict((), 0, ()).complete


def test_production_lock_is_audited_too(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def answer(lock: Path) -> str:
        asked.append(lock.name)
        return report(WEAK if lock.name == "production.lock" else CLEAN)

    monkeypatch.setattr(dependencies, "_ask_the_index", answer)
    monkeypatch.setattr(dependencies, "_write_bill", lambda: None)
    assert dependencies.main() == 1
    assert asked == ["runtime.lock", "production.lock"]


@pytest.mark.parametrize(
    ("codes", "exit_code"), [([0, 0], 0), ([0, 2], 2), ([2, 1], 1), ([1, 0], 1), ([], 2)]
)
def test_exit_code_is_that_of_the_worst_result(codes: list[int], exit_code: int) -> None:
    assert worst(codes) == exit_code


def test_all_lock_files_pin_each_package_to_the_same_version() -> None:
    """
    All lock files are installed into one environment. With conflicting versions, `make bench`
    would break a later `make test`.
    """
    locks = "".join(lock.read_text() for lock in Path(__file__).parents[3].glob("requirements/*.lock"))
    pins = {line.split()[0] for line in locks.splitlines() if "==" in line}
    names = [pin.partition("==")[0] for pin in pins]
    assert names
    assert [name for name in names if names.count(name) > 1] == []
