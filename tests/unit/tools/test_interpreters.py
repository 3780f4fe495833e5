"""Each Python interpreter validates the contract with the same package versions."""

import re

from tools import interpreters


def test_contract_validation_packages_are_pinned_with_hashes() -> None:
    pinned = interpreters.pinned(interpreters._LOCK.read_text(encoding="utf-8"))
    blocks = dict(re.findall(r"^(\S+)==((?:.*\\\n)*.*)\n", pinned, re.MULTILINE))
    assert blocks.keys() == interpreters._PACKAGES
    assert all("--hash=sha256:" in block for block in blocks.values())


def test_at_least_one_python_interpreter_is_found() -> None:
    assert interpreters.interpreters()
