"""A statement file is parsed once, unless its entries would take too much memory."""

import pytest

from banks.iso20022.profile import read_profile
from banks.iso20022.statements import statement_files
from banks.iso20022.statements.surveys import read_statements
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.statement_files import mt940

BATCH = iso.Entry("3.00", parts=[("a", "1.00"), ("b", "1.00"), ("c", "1.00")])
CONTENT = iso.statement([iso.Entry("12.50"), BATCH], "0.00", "15.50")


@pytest.fixture
def profile(tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE)
    return read_profile(tmp_path / "bank.toml")


@pytest.fixture
def path(tmp_path):
    (tmp_path / "statement").write_bytes(CONTENT)
    return tmp_path / "statement"


def test_entries_are_held_from_the_first_pass(path, profile):
    expected = [*read_statements(path, profile)]
    file = statement_files.open_statement_file(path, profile, as_release_0_12=False)
    path.unlink()
    assert [*file.read()] == expected
    assert [*file.read()] == expected


@pytest.mark.parametrize(("limit", "value"), [("MAX_HELD_BYTES", 100), ("MAX_HELD_TRANSACTIONS", 3)])
def test_file_past_a_limit_is_parsed_again(path, profile, monkeypatch, limit, value):
    monkeypatch.setattr(statement_files, limit, value)
    file = statement_files.open_statement_file(path, profile, as_release_0_12=False)
    assert file.surveys[0].adds_up
    assert [*file.read()] == [*read_statements(path, profile)]
    path.unlink()
    with pytest.raises(FileNotFoundError):
        [*file.read()]


@pytest.mark.parametrize(
    "content",
    [CONTENT, mt940("0", "1", f":61:2612181218C1,NTRFNONREF\n:86:166?20Order?31{iso.BUYERS}?32A Buyer")],
    ids=["camt", "MT940"],
)
def test_repr_of_an_entry_omits_the_payer(path, profile, content):
    path.write_bytes(content)
    _, entry = next(read_statements(path, profile))
    assert entry.details[0].debtor.account == iso.BUYERS
    assert iso.BUYERS not in repr(entry)
    assert "A Buyer" not in repr(entry)
