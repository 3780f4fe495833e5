"""A new user's first minutes: pip installs Holdfast from the package index's newest dependencies."""

import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

CHECKOUT = Path(__file__).parents[2]
# Nothing of the checkout or its environment may be found.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("HOLDFAST_", "PYTHON", "VIRTUAL_ENV"))
} | {"PIP_USER": "false", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}


def run(*command, cwd, exit_code=0):
    ran = subprocess.run(command, cwd=cwd, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert ran.returncode == exit_code, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """The `bin` folders of new environments: from the wheel, and from the last commit's git URLs."""
    folder = tmp_path_factory.mktemp("environments")
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder, cwd=CHECKOUT)
    [wheel], url = folder.glob("*.whl"), f"git+{CHECKOUT.as_uri()}"
    sources = {"wheel": wheel, "git": url, "client": f"{url}#subdirectory=clients/python"}

    def install(name):
        run(sys.executable, "-m", "venv", "--without-pip", name, cwd=folder)
        python = folder / name / "bin" / "python"
        run(
            sys.executable,
            "-m",
            "pip",
            "--python",
            python,
            "install",
            "--no-compile",
            sources[name],
            cwd=folder,
        )
        return python.parent

    with ThreadPoolExecutor() as pool:
        return dict(zip(sources, pool.map(install, sources), strict=True))


def test_worker_starts_from_the_git_url(programs, tmp_path):
    printed = run(programs["git"] / "holdfast", "worker", "payment", cwd=tmp_path, exit_code=2)
    assert "HOLDFAST_BROKER_URL: is not set" in printed


def test_released_entry_points_start_from_the_wheel(programs, tmp_path):
    holdfast, python = programs["wheel"] / "holdfast", programs["wheel"] / "python"
    assert "HOLDFAST_BROKER_URL" in run(python, "-m", "ops.approvals.worker", cwd=tmp_path, exit_code=2)
    keys = {
        run(python, "-m", module, "keygen", "bank.key", cwd=tmp_path)
        for module in ("banks.iso20022", "infra.local.bank")
    }
    assert len(keys) == 1
    assert "pip install mock-bank" in run(holdfast, "demo", "--bank-files", cwd=tmp_path, exit_code=1)


def test_client_installs_without_the_engine(programs, tmp_path):
    python = programs["client"] / "python"
    assert run(python, "-m", "holdfast_client", "keygen", "acme.key", cwd=tmp_path).endswith("=\n")
    assert "No module named 'schemas'" in run(python, "-c", "import schemas", cwd=tmp_path, exit_code=1)


def console_page(path, printed, folder):
    """Log in to the console as the printed instructions say, and return a page."""
    url, login, file = re.search(r"console is at (\S+)\s+log in as (\S+) .* in (\S+)", printed).groups()
    with httpx.Client(base_url=url, headers={"Origin": url}, trust_env=False, timeout=60) as browser:
        csrf = re.search(r'name="csrf" value="([^"]+)"', browser.get("/login").text)[1]
        password = (folder / file).read_text().strip()
        browser.post("/login", data={"csrf": csrf, "login": login, "password": password})
        return browser.get(path).raise_for_status().text


@pytest.mark.timeout(900)
def test_demo_pays_out_beside_packages_with_the_same_names(programs, tmp_path):
    for name in ("schemas", "infra", "ledger", "workers", "holdfast"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise SystemExit('shadowed')")
    holdfast = programs["wheel"] / "holdfast"
    try:
        printed = run(holdfast, "demo", "--keep", cwd=tmp_path)
        assert "checks passed" in printed
        assert ". .holdfast/demo/env" in printed
        assert re.search(r"http://127\.0\.0\.1:\d+/#[\w-]{43}\n", printed), "the link to a seller's page"
        settled = "holdfast withdrawal list --shop lantern --state settled --json"
        assert json.loads(run("bash", "-c", f". .holdfast/demo/env && {settled}", cwd=tmp_path))
        overview = console_page("/", printed, tmp_path)
        assert "not checked" not in overview.lower()
        assert "Review withdrawals" in overview
        assert "Match bank entries" in overview
        run("bash", "-c", ". .holdfast/demo/env && holdfast safeguarding", cwd=tmp_path)
        [status] = json.loads(run(holdfast, "status", "--json", cwd=tmp_path / "schemas"))
        assert {process["state"] for process in status["processes"]} == {"ready"}
    finally:
        run(holdfast, "down", cwd=tmp_path)
    assert run(holdfast, "status", cwd=tmp_path) == "nothing is running in .holdfast\n"
