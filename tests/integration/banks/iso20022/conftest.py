import json
from pathlib import Path

import pytest

from banks.iso20022.payments import store
from banks.iso20022.profile import read_profile
from tests.integration.banks.iso20022.release_0_3 import FILES, PAYOUT
from tests.workflow_support.iso_connector import PROFILE, Bank, Connector
from tests.workflow_support.sftp_server import Server


@pytest.fixture
def connector(engine, tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE)
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    connector.empty_journal()
    yield connector
    connector.kept.close()


@pytest.fixture
def bank(engine, tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE)
    bank = Bank(engine, read_profile(tmp_path / "bank.toml"))
    bank.empty_journal()
    bank.configure()
    yield bank
    bank.kept.close()
    bank.execute("UPDATE deployment SET disputes_direct_since = NULL")


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path / "server")
    yield server
    server.close()


@pytest.fixture
def released(bank):
    """The journal and folders as release 0.3.1 left them, after the upgrade; returns the journal's lines."""
    journal = json.loads(Path(__file__).with_name("release_0_3.json").read_text())
    bank.pay(PAYOUT, 2500)
    bank.write()
    with bank.engine.begin() as connection:
        for table, rows in journal.items():
            store.insert_rows(connection, table, rows, returning="1")
    for name, content in FILES.items():
        (bank.profile.folders.done / name).write_bytes(content)
    (bank.profile.folders.kept / ".read-by-0.3.json").unlink()
    bank.configure('book_by = "mt940"\nmt940_encoding = "cp1250"')
    return [row["data"] for row in journal["lines"]]
