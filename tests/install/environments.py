"""Install Holdfast into new virtual environments outside the checkout, and use it there."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import httpx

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


def build_wheel(folder):
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder, cwd=CHECKOUT)
    [wheel] = folder.glob("*.whl")
    return wheel


def install(environment, *arguments):
    """Run `pip install` in an environment, which is created if it is missing; return its `bin` folder."""
    python = environment / "bin" / "python"
    if not python.exists():
        run(sys.executable, "-m", "venv", "--without-pip", environment, cwd=environment.parent)
    pip = (sys.executable, "-m", "pip", "--python", python)
    run(*pip, "install", "--no-compile", *arguments, cwd=environment.parent)
    return python.parent


def console_page(path, printed, folder):
    """Log in to the console as the printed instructions say, and return a page."""
    url, login, file = re.search(r"console is at (\S+)\s+log in as (\S+) .* in (\S+)", printed).groups()
    with httpx.Client(base_url=url, headers={"Origin": url}, trust_env=False, timeout=60) as browser:
        csrf = re.search(r'name="csrf" value="([^"]+)"', browser.get("/login").text)[1]
        password = (folder / file).read_text().strip()
        browser.post("/login", data={"csrf": csrf, "login": login, "password": password})
        return browser.get(path).raise_for_status().text


def assert_demo_pays_out(holdfast, tmp_path):
    """Run the demo with an installed command, beside packages that have the names of Holdfast's."""
    for name in ("schemas", "infra", "ledger", "workers", "holdfast"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise SystemExit('shadowed')")
    try:
        printed = run(holdfast, "demo", "--keep", cwd=tmp_path)
        assert "checks passed" in printed
        assert ". .holdfast/demo/env" in printed
        assert re.search(r"http://localhost:\d+/#[\w-]{43}\n", printed), "the link to a seller's page"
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
