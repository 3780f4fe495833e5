"""The wheel works outside the checkout. Its dependencies are locked, so their releases do not affect CI."""

import pytest

from tests.install.environments import CHECKOUT, assert_demo_pays_out, build_wheel, install


@pytest.mark.timeout(900)
def test_demo_completes_a_payout_from_the_wheel_with_locked_dependencies(tmp_path, tmp_path_factory):
    folder = tmp_path_factory.mktemp("environment")
    install(folder / "venv", "--require-hashes", "--no-deps", "-r", CHECKOUT / "requirements/runtime.lock")
    programs = install(folder / "venv", "--no-index", build_wheel(folder))
    assert_demo_pays_out(programs / "holdfast", tmp_path)
