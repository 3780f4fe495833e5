"""Each Python interpreter validates the contract with the same package versions."""

import re
import sys

from tools import interpreters


def test_contract_validation_packages_are_pinned_with_hashes() -> None:
    pinned = interpreters.pinned(interpreters._LOCK.read_text())
    blocks = dict(re.findall(r"^(\S+)==((?:.*\\\n)*.*)\n", pinned, re.MULTILINE))
    assert blocks.keys() == interpreters._PACKAGES
    assert all("--hash=sha256:" in block for block in blocks.values())


def test_running_python_is_found_even_if_it_is_not_on_the_path(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("PYENV_ROOT", str(tmp_path))
    assert sys.version_info.minor in interpreters.interpreters()
