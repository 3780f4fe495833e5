"""`python -m tools.dependencies`: audits pinned packages for known vulnerabilities and writes the SBOM.

Queries the package index for every package pinned for a machine or for the image. An unreachable index is not
a pass: unaudited packages are reported with exit code 2, which only `make test` tolerates. If
HOLDFAST_REQUIRE_DEPENDENCY_AUDIT is set, as it should be for a release, the exit code is 1.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any, Final

_CHECKOUT: Final = Path(__file__).parents[1]
_LOCKS: Final = (_CHECKOUT / "requirements/runtime.lock", _CHECKOUT / "requirements/production.lock")
_BILL: Final = _CHECKOUT / ".local" / "sbom.json"
_REQUIRED: Final = "HOLDFAST_REQUIRE_DEPENDENCY_AUDIT"
_TIMEOUT_SECONDS: Final = 120
NOT_AUDITED: Final = 2


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a dependency audit; `complete` is whether every package was audited."""

    weaknesses: tuple[str, ...]
    audited: int
    not_audited: tuple[str, ...]

    @property
    def complete(self) -> bool:
        return not self.not_audited and self.audited > 0


def parse_report(report: str) -> Verdict:
    """Parse a JSON report from pip-audit; an invalid report counts as nothing audited."""
    try:
        packages: list[Mapping[str, Any]] = json.loads(report)["dependencies"]
    except ValueError, KeyError, TypeError:
        return Verdict((), 0, ())
    audited = [package for package in packages if "skip_reason" not in package]
    return Verdict(
        tuple(
            f"{package['name']} {package['version']}: {weakness['id']}, fixed in "
            f"{', '.join(weakness['fix_versions']) or 'no version yet'}"
            for package in audited
            for weakness in package["vulns"]
        ),
        len(audited),
        tuple(str(package["name"]) for package in packages if "skip_reason" in package),
    )


def format_verdict(lock: str, verdict: Verdict, *, required: bool) -> tuple[list[str], int]:
    """Return the output lines and the exit code for a lock file's verdict."""
    if verdict.weaknesses:
        return [f"dependencies: known vulnerabilities in {lock}:", *verdict.weaknesses], 1
    if verdict.complete:
        return [f"dependencies: no known vulnerability in the {verdict.audited} packages of {lock}"], 0
    missing = f"{len(verdict.not_audited)} packages" if verdict.audited else "all packages"
    message = (
        f"dependencies: NOT AUDITED: {missing} of {lock}, because the package index is unreachable. "
        f"Run `make dependencies` with network access; {_REQUIRED}=1 makes this a failure"
    )
    return [message], 1 if required else NOT_AUDITED


def main() -> int:
    """Write the bill of materials, run the audit and print the result."""
    _write_bill()
    required = bool(os.environ.get(_REQUIRED))
    results = [
        format_verdict(lock.name, parse_report(_ask_the_index(lock)), required=required) for lock in _LOCKS
    ]
    for line in chain.from_iterable(lines for lines, _ in results):
        sys.stderr.write(f"{line}\n")
    return worst(exit_code for _, exit_code in results)


def worst(exit_codes: Iterable[int]) -> int:
    """Return the combined exit code: a vulnerability outranks an incomplete audit."""
    codes = set(exit_codes)
    return 1 if 1 in codes else max(codes, default=NOT_AUDITED)


def _ask_the_index(lock: Path) -> str:
    command = ["pip-audit", "--requirement", str(lock), "--disable-pip", "--require-hashes"]
    options = ["--format", "json", "--progress-spinner", "off", "--timeout", "10"]
    try:
        return _run([*command, *options]).stdout
    except subprocess.TimeoutExpired:
        return ""


def _write_bill() -> None:
    _BILL.parent.mkdir(exist_ok=True)
    project = str(_CHECKOUT / "pyproject.toml")
    command = ["cyclonedx-py", "requirements", str(_LOCKS[0]), "--pyproject", project]
    done = _run([*command, "--output-reproducible", "--of", "JSON", "-o", str(_BILL)])
    if done.returncode != 0:
        raise SystemExit(f"dependencies: no bill of materials could be made:\n{done.stderr.strip()}")
    sys.stderr.write(f"dependencies: bill of materials in {_BILL.relative_to(_CHECKOUT)}\n")


def _run(command: Sequence[str]) -> subprocess.CompletedProcess[str]:
    program, *arguments = command
    return subprocess.run(  # noqa: S603 - our own tools, no shell is involved
        [str(Path(sys.executable).parent / program), *arguments],
        check=False,
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_SECONDS,
    )


if __name__ == "__main__":
    sys.exit(main())
