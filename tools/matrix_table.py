"""Summarises the logs of test runs on several operating systems, and saves them in docs/matrix.json.

A run replaces its system's whole row, so a step that it left out shows as "not run".

    python -m tools.matrix_table FOLDER SYSTEM…      after a run; exits 1 where a system failed
    python -m tools.matrix_table                     rewrites the table in docs/reference/systems.md
"""

import json
import re
import sys
from datetime import UTC, datetime
from pathlib import Path

CHECKOUT = Path(__file__).parent.parent
RESULTS = CHECKOUT / "docs" / "matrix.json"
PAGE = CHECKOUT / "docs/reference/systems.md"
BEGIN, END = "<!-- matrix: begin -->\n", "<!-- matrix: end -->\n"
COLUMNS = ("system", "Python", "RabbitMQ", "PostgreSQL", "demo", "test", "test-system", "date")

_SUITES = {"bookworm": "Debian 12", "trixie": "Debian 13", "sid": "Debian sid"}
_STEPS = ("demo", "test", "test-system")
_UNKNOWN = "?"
_NOT_RUN = "not run"
_NOTHING_YET = "It has not run yet.\n"


def read_log(system: str, log: str, *, today: str) -> dict[str, str]:
    """Parse one operating system's log into a table row: software versions, and demo and test results."""
    suite, _, user = system.partition(":")
    reported = dict(re.findall(r"^matrix: (\S+) (.+)$", log, re.MULTILINE))
    return {
        "system": _SUITES.get(suite, suite) + (", without root" if user else ""),
        **{name: reported.get(name, _UNKNOWN) for name in ("Python", "RabbitMQ", "PostgreSQL")},
        **{step: reported.get(step, _NOT_RUN) for step in _STEPS},
        "date": today,
    }


def is_green(row: dict[str, str]) -> bool:
    """Whether an operating system's image was built, a step ran on it, and none failed."""
    return has_run(row) and {row[step] for step in _STEPS} - {_NOT_RUN} == {"passed"}


def has_run(row: dict[str, str]) -> bool:
    """Whether an operating system's image was built, so that its row has results."""
    return row["Python"] != _UNKNOWN


def table(rows: list[dict[str, str]]) -> str:
    """Return the rows as a table of Markdown."""
    if not rows:
        return _NOTHING_YET
    lines = [COLUMNS, ["---"] * len(COLUMNS), *([row[name] for name in COLUMNS] for row in rows)]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def with_table(page: str, rows: list[dict[str, str]]) -> str:
    """Return the page with the table between its two markers."""
    before, _, rest = page.partition(BEGIN)
    _, _, after = rest.partition(END)
    return f"{before}{BEGIN}\n{table(rows)}\n{END}{after}"


def main(arguments: list[str]) -> int:
    kept: list[dict[str, str]] = json.loads(RESULTS.read_text()) if RESULTS.exists() else []
    new: list[dict[str, str]] = []
    if arguments:
        folder, *systems = arguments
        today = datetime.now(UTC).date().isoformat()
        logs = ((system, Path(folder) / f"{system.replace(':', '-')}.log") for system in systems)
        new = [read_log(system, log.read_text(errors="replace"), today=today) for system, log in logs]
        sys.stdout.write(table(new))
        ran = {row["system"]: row for row in new if has_run(row)}
        kept = list(({row["system"]: row for row in kept} | ran).values())
        RESULTS.write_text(json.dumps(kept, indent=2) + "\n")
    PAGE.write_text(with_table(PAGE.read_text(), kept))
    return 0 if all(map(is_green, new)) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
