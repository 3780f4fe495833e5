"""The facts on the introductory pages match the project."""

import json
import re
import tomllib
from pathlib import Path
from typing import Any

from accounting.audit import verification
from accounting.audit.invariants.check import Check
from accounting.audit.run import CHECKS
from holdfast.deploy.processes import JOBS
from holdfast.deploy.secret_plan import login_name
from infra.postgres.session import OLDEST_VERSION
from infra.rabbitmq.topology import OLDEST_RABBITMQ, REFUSED_RABBITMQ

CHECKOUT = Path(__file__).parents[3]
PAGES = sorted([*CHECKOUT.glob("*.md"), *(CHECKOUT / "docs").rglob("*.md")])
PROJECT: dict[str, Any] = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]


def text_of(name: str) -> str:
    return (CHECKOUT / name).read_text()


def supported() -> dict[str, str]:
    """Return the supported versions that the README states."""
    rows = re.findall(r"^\| (\w+) \| ([\d.]+) or newer\b", text_of("README.md"), flags=re.MULTILINE)
    return dict(rows)


def test_pg_hba_example_lists_scheduled_job_logins_before_the_operator_role_rule() -> None:
    users = re.findall(r"^hostssl +all +(\S+)", text_of("docs/operate/security.md"), flags=re.MULTILINE)
    jobs = {login_name("holdfast", "public", job.login) for job in JOBS if job.login.role == "operator"}
    assert set(users[: users.index("+holdfast_operator")]) == jobs


def test_invariant_count_in_the_docs_matches_the_audit() -> None:
    count = len(CHECKS) + sum(isinstance(value, Check) for value in vars(verification).values())
    emitted = {
        f"{page.relative_to(CHECKOUT)}: {number}"
        for page in PAGES
        for number in re.findall(r"(\d+) invariants", page.read_text())
        if int(number) != count
    }
    assert emitted == set(), f"the audit has {count}"


def test_readme_states_the_minimum_versions_that_the_code_accepts() -> None:
    assert supported() == {
        "Python": PROJECT["requires-python"].removeprefix(">="),
        "PostgreSQL": str(OLDEST_VERSION // 10_000),
        "RabbitMQ": ".".join(map(str, OLDEST_RABBITMQ)),
    }


def test_readme_lists_the_refused_rabbitmq_versions() -> None:
    assert f"or newer, except {' and '.join(REFUSED_RABBITMQ)};" in text_of("README.md")


def test_every_manual_page_is_linked_from_another_page() -> None:
    """Someone who reads the manual in the repository has no site navigation, only these links."""
    linked = {
        (page.parent / target).resolve()
        for page in PAGES
        for target in re.findall(r"\]\(([^)#]+\.md)", page.read_text())
        if (page.parent / target).resolve() != page
    }
    assert [page for page in (CHECKOUT / "docs").rglob("*.md") if page not in linked] == []


def test_licence_is_the_same_everywhere() -> None:
    assert PROJECT["license"] == "Apache-2.0"
    assert "Apache License" in text_of("LICENSE")
    assert "Version 2.0, January 2004" in text_of("LICENSE")
    assert all("[Apache License 2.0](LICENSE)" in text_of(page) for page in ("README.md", "CONTRIBUTING.md"))


def test_every_make_target_that_a_page_names_exists() -> None:
    targets = set(re.findall(r"^([a-z-]+):", text_of("Makefile"), flags=re.MULTILINE))
    command = re.compile(r"(?:`|\$ )(?:\w+=\S+ )*make ([a-z-]+)")
    named = {target for page in PAGES for target in command.findall(page.read_text())}
    assert named - targets == set()


def test_every_source_path_that_a_page_names_exists() -> None:
    folders = [folder.name for folder in CHECKOUT.iterdir() if folder.is_dir() and folder.name.isalpha()]
    path = re.compile(rf"(?:`|FILE=)((?:{'|'.join(folders)})/[\w/.-]*)")
    named = {found for page in PAGES for found in path.findall(page.read_text())}
    assert len(named) > 20
    assert [name for name in sorted(named) if not (CHECKOUT / name).exists()] == []


def test_first_changelog_entry_is_the_current_package_version() -> None:
    assert re.findall(r"^## ([\d.]+)$", text_of("CHANGELOG.md"), flags=re.MULTILINE)[0] == PROJECT["version"]


def test_changelog_versions_use_only_the_three_standard_headings_in_order() -> None:
    parts = ["Before you upgrade", "For shops' code", "New"]
    for release in text_of("CHANGELOG.md").split("\n## ")[1:]:
        headings = re.findall(r"^### (.+)$", release, flags=re.MULTILINE)
        assert headings == [part for part in parts if part in headings], release.splitlines()[0]


def test_asyncapi_document_has_the_current_package_version() -> None:
    """The generator takes the version from the installed package, which can be out of date."""
    document = json.loads(text_of("docs/asyncapi.json"))
    assert document["info"]["version"] == PROJECT["version"], (
        "reinstall the package, then run `make contract`"
    )


def test_the_readme_repeats_the_summary_of_the_performance_page() -> None:
    """`make bench BENCH=--write-docs` writes the summary to the README and to the performance page."""
    summary, results = (
        text_of(page).split("<!-- bench -->")[1].split("<!-- /bench -->")[0].strip()
        for page in ("README.md", "docs/internals/performance.md")
    )
    assert results.startswith(summary or "No results are recorded.")
