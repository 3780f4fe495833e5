"""Every kind of file that operators save is read with a byte order mark as without."""

import json
from pathlib import Path

import asyncssh
import pytest

from accounting.errors import BadUsage
from banks.iso20022.profile import Sftp, read_profile
from banks.iso20022.transport import sftp
from holdfast.cli.broker_passwords import read_password, read_passwords
from holdfast.office.books.chain_cli import read_keys
from tests.workflow_support.system import CHECKOUT

PASSWORD = "a-long-enough-password"


@pytest.fixture(params=["utf-8-sig", "utf-16"])
def saved(request, tmp_path):
    def save(text, name="file"):
        (tmp_path / name).write_text(text, encoding=request.param, newline="\r\n")
        return tmp_path / name

    return save


def test_bank_profile_with_a_bom_is_read(saved, tmp_path):
    text = (CHECKOUT / "examples/banks/plain.toml").read_text()
    (tmp_path / "plain").write_text(text)
    assert read_profile(saved(text)) == read_profile(tmp_path / "plain")


def test_broker_password_files_with_a_bom_are_read(saved):
    assert read_password(str(saved(f"{PASSWORD}\n"))) == PASSWORD
    assert read_passwords(str(saved(f"ada:{PASSWORD}\n")), {"ada"}) == {"ada": PASSWORD}


def test_key_set_with_a_bom_is_read(saved):
    key = {"kid": "k", "use": "sig"}
    assert read_keys(saved(json.dumps({"keys": [key]}))) == {"k": key}


def test_sftp_password_and_key_with_a_bom_are_read(saved):
    key = asyncssh.generate_private_key("ssh-ed25519")
    terms = Sftp.model_construct(
        user="ada",
        host_key=key.export_public_key().decode(),
        key_file=saved(key.export_private_key().decode(), "key"),
        password_file=saved(f"{PASSWORD}\n"),
    )
    options = sftp._options(terms)
    assert (options["password"], options["client_keys"]) == (PASSWORD, [key])


def test_a_file_that_is_too_long_is_refused_instead_of_cut(tmp_path: Path):
    (tmp_path / "file").write_text("x" * 70_000)
    with pytest.raises(BadUsage, match="longer than 65536 bytes"):
        read_password(str(tmp_path / "file"))
