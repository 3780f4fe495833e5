"""Operators dismiss a refused bank file that nobody needs."""

from banks.iso20022.server import watch_journal
from holdfast.office.bank.todo import BANK_FILES
from infra.observability.metrics import BANK_FILES_REFUSED


def test_dismissed_file_leaves_the_to_do_list_until_it_is_refused_again(market):
    market.connector.receive("a.pdf", b"%PDF-1.7")
    assert [case.id for case in market.to_do(BANK_FILES)] == ["a.pdf"]
    assert market.cli("bank", "files", "dismiss", "a.pdf").exit_code == 0
    watch_journal(market.connector.engine, market.connector.profile, market.connector.vault)
    assert market.to_do(BANK_FILES) == []
    assert BANK_FILES_REFUSED.collect()[0].samples[0].value == 0
    assert market.cli("bank", "files", "show", "a.pdf", "--json").json["state"] == "dismissed"
    assert "is not a refused file" in market.cli("bank", "files", "dismiss", "a.pdf").err
    assert market.cli("bank", "files", "retry", "a.pdf").exit_code == 0
    market.run_connector()
    assert [case.id for case in market.to_do(BANK_FILES)] == ["a.pdf"]
