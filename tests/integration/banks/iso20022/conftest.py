import pytest

from banks.iso20022.profile import read_profile
from tests.workflow_support.iso_connector import PROFILE, Bank, Connector
from tests.workflow_support.sftp_server import Server


@pytest.fixture
def connector(engine, tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE)
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    connector.forget_everything()
    yield connector
    connector.kept.close()


@pytest.fixture
def bank(engine, tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE)
    bank = Bank(engine, read_profile(tmp_path / "bank.toml"))
    bank.forget_everything()
    bank.configure()
    yield bank
    bank.kept.close()


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path / "server")
    yield server
    server.close()
