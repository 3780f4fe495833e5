"""A new user's first minutes: pip installs Holdfast from the package index's newest dependencies."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.install.environments import CHECKOUT, assert_demo_pays_out, build_wheel, install, run


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """The `bin` folders of new environments: from the wheel, and from the last commit's git URLs."""
    folder = tmp_path_factory.mktemp("environments")
    url = f"git+{CHECKOUT.as_uri()}"
    sources = {"wheel": build_wheel(folder), "git": url, "client": f"{url}#subdirectory=clients/python"}
    with ThreadPoolExecutor() as pool:
        installed = pool.map(lambda name: install(folder / name, sources[name]), sources)
        return dict(zip(sources, installed, strict=True))


def test_worker_starts_from_the_git_url(programs, tmp_path):
    printed = run(programs["git"] / "holdfast", "worker", "payment", cwd=tmp_path, exit_code=2)
    assert "HOLDFAST_BROKER_URL: is not set" in printed


def test_documented_entry_points_start_from_the_wheel(programs, tmp_path):
    holdfast = programs["wheel"] / "holdfast"
    python = programs["wheel"] / "python"
    assert "HOLDFAST_BROKER_URL" in run(python, "-m", "holdfast.approvals.worker", cwd=tmp_path, exit_code=2)
    keys = {
        run(python, "-m", module, "keygen", "bank.key", cwd=tmp_path)
        for module in ("banks.iso20022", "banks.simulated")
    }
    assert len(keys) == 1
    assert "pip install mock-bank" in run(holdfast, "demo", "--bank-files", cwd=tmp_path, exit_code=1)


def test_client_installs_without_the_engine(programs, tmp_path):
    python = programs["client"] / "python"
    assert run(python, "-m", "holdfast_client", "keygen", "acme.key", cwd=tmp_path).endswith("=\n")
    assert "No module named 'schemas'" in run(python, "-c", "import schemas", cwd=tmp_path, exit_code=1)


@pytest.mark.timeout(900)
def test_demo_pays_out_even_if_local_package_names_clash_with_holdfasts(programs, tmp_path):
    assert_demo_pays_out(programs["wheel"] / "holdfast", tmp_path)
