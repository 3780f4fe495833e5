"""Payments outside SEPA leave in files of their own, or fail before they are written."""

import json
import os
import stat

import pytest

from banks.iso20022.formats.pain001 import read_payment_file
from banks.iso20022.profile import read_profile
from banks.wire import TransferRequest
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.statement_files import entry, statement, tag, tx

TURKISH = {"type": "iban", "iban": "TR330006100519786457841326", "holder_name": "Ayşe"}


@pytest.fixture
def connector(connector, tmp_path):
    profile = PROFILE.replace("[folders]", 'address = { town = "Berlin", country = "DE" }\n[folders]')
    (tmp_path / "bank.toml").write_text(profile + 'name = "{service_level}.{message_id}.xml"\n')
    connector.kept.close()
    connector.profile = read_profile(tmp_path / "bank.toml")
    connector.open()
    return connector


def by_level(connector):
    return {
        path.name.partition(".")[0]: [payment.end_to_end_id for payment in read_payment_file(path).payments]
        for path in connector.out()
    }


def test_non_sepa_payments_have_their_own_file(connector):
    connector.pay("w-1")
    request = {"end_to_end_id": "w-2", "amount": 5, "currency": "EUR", "destination_id": "d"}
    request |= {"destination": TURKISH, "creditor_address": {"town": "İzmir", "country": "TR"}}
    connector.book.submit(TransferRequest.model_validate_json(json.dumps(request)))
    assert connector.pay("w-3", **TURKISH)["reason"] == "BE04"
    connector.write()
    assert by_level(connector) == {"SEPA": ["w-1"], "NURG": ["w-2"]}
    assert b"<Nm>Ayse</Nm><PstlAdr><TwnNm>Izmir</TwnNm>" in connector.out()[0].read_bytes()
    assert connector.query("SELECT count(payee) + count(payee_location) FROM connector.transfers") == [0]


def test_an_account_without_an_iban_fails_with_that_reason(connector):
    british = {"type": "bank_account", "country": "GB", "bank_code": "20-00-00", "account_number": "12345678"}
    assert connector.pay("w-1", holder_name="A", **british)["reason"] == "iban_required"


def test_lead_days_delay_only_payments_of_the_profiles_default_service_level(connector):
    terms = connector.profile.payments.model_copy(update={"lead_days": 2, "require_addresses": False})
    connector.restart(payments=terms)
    connector.pay("w-1")
    connector.pay("w-2", **TURKISH)
    connector.write()
    at_once, later = (read_payment_file(path).execution_day for path in connector.out())
    assert len([*connector.profile.days.business_days(at_once, later)]) == 1


IZMIR = "<TwnNm>Izmir</TwnNm><Ctry>TR</Ctry>"


@pytest.mark.parametrize(
    ("reported", "written"),
    [
        (tag("StrtNm", "Kordon") + IZMIR, tag("StrtNm", "Kordon") + IZMIR),
        (tag("StrtNm", "x" * 71) + IZMIR, IZMIR),
        (tag("AdrLine", "Kordon, Izmir"), None),
    ],
    ids=["structured", "invalid street", "unstructured"],
)
def test_a_refund_abroad_has_the_address_from_the_payers_credit(connector, reported, written):
    payer = tag("RltdPties/Dbtr/Pty", tag("Nm", "Ayse") + tag("PstlAdr", reported))
    credit = entry("10.00", tx("10.00", "o-1", payer=TURKISH["iban"], more=payer))
    connector.receive("1.xml", statement("0", "10", credit))
    line = connector.emitted()[0]["statement_line"]
    answer = connector.pay("r-1", type="return_of_credit", bank_reference="o-1", statement_line=line)
    connector.write()
    if written is None:
        assert answer["reason"] == "BE04"
        assert connector.out() == []
    else:
        assert f"<Nm>Ayse</Nm><PstlAdr>{written}</PstlAdr>" in connector.out()[0].read_text()


def test_transfers_queued_by_previous_version_get_service_level_or_are_rejected(connector):
    waiting = [("w-1", 5, iso.BUYERS), ("w-2", 10**11, iso.BUYERS), ("w-3", 5, TURKISH["iban"])]
    for name, amount, iban in waiting:
        payee = json.dumps(["A Seller", iban, "", "Payout"]).encode()
        sealed = connector.vault.encrypt(payee, f"connector transfer {name}").hex()
        connector.execute(f"""
            INSERT INTO connector.transfers
                (end_to_end_id, amount_minor, currency, account, instant, payee, state)
            VALUES ('{name}', {amount}, 'EUR', '{iso.OURS}', false, decode('{sealed}', 'hex'), 'pending')
        """)
    connector.write()
    assert by_level(connector) == {"SEPA": ["w-1"], "NURG": ["w-2"]}
    assert connector.state("w-3") == ("rejected", "BE04")


def test_a_payment_file_follows_the_umask_and_its_kept_copy_stays_private(connector):
    connector.pay("w-1")
    before = os.umask(0o027)
    try:
        connector.write()
    finally:
        os.umask(before)
    [message_id] = connector.kept.names()
    modes = [
        stat.S_IMODE(path.stat().st_mode) for path in (*connector.out(), connector.kept.path(message_id))
    ]
    assert modes == [0o640, 0o600]


def test_a_destinations_bic_and_account_type_reach_the_file(connector):
    request = {"end_to_end_id": "w-1", "amount": 5, "currency": "EUR", "destination_id": "d"}
    request["destination"] = TURKISH | {"bic": "TESTTRIS", "account_type": "checking"}
    request["creditor_address"] = {"town": "İzmir", "country": "TR"}
    connector.book.submit(TransferRequest.model_validate_json(json.dumps(request)))
    connector.write()
    content = connector.out()[0].read_text()
    assert "<CdtrAgt><FinInstnId><BICFI>TESTTRIS</BICFI>" in content
    assert "<Tp><Cd>CACC</Cd></Tp></CdtrAcct>" in content
