"""An error never quotes a secret that was typed in the wrong place."""

import os
import shlex

import pytest

from holdfast.cli.app import run_command

_CANARY = "Zq7Zq7Zq7"
_KEY = f"{_CANARY}//{_CANARY}+{'A' * 22}="


@pytest.fixture(autouse=True)
def _no_installation(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith("HOLDFAST_")]:
        monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("line", "named"),
    [
        (f"shop key add acme --scope orders --hmac-file {_CANARY}", "--hmac-file"),
        (f"shop key list acme --matching {_CANARY}", "--matching"),
        (f"bank broker-user first --password-file {_CANARY}.txt", "--password-file"),
        (f"topology definitions --passwords-file user:{_CANARY}", "--passwords-file"),
        (f"deploy verifier {_CANARY}", "extra argument"),
        (
            (
                f"provider fetch p --format adyen --merchant-account m --first-batch 1 --into ."
                f" --key-file {_CANARY}"
            ),
            "--key-file",
        ),
        (f"deploy write out --env-dir {_KEY}", "[hidden]"),
        (f"keys rotate --why w --use={_KEY}", "--use"),
        (f"keys whsec_{_CANARY}", "[hidden]"),
        (f"keys hf_acme_{_KEY[:-1]}", "[hidden]"),
        (f"keys amqp://user:{_CANARY}@mq.invalid/", "amqp://user:[hidden]@mq.invalid/"),
    ],
)
def test_error_names_the_option_but_not_the_secret(line, named):
    # The provider's address is never used, because its key cannot be read.
    address = ["--url", "https://unused.invalid"] if line.startswith("provider") else []
    ended = run_command([*shlex.split(line), *address])
    assert ended.exit_code != 0
    assert _CANARY not in ended.message
    assert named in ended.message


def test_error_quotes_a_value_that_is_not_secret():
    assert "'signing'" in run_command(["keys", "rotate", "--why", "w", "--use", "signing"]).message
