"""The connector as its own process, with no more rights than it has in production."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import httpx

from accounting.actions.fields import RawFile
from banks.iso20022.formats.pain001 import read_payment_file
from banks.keys import make_signing_key
from holdfast.office.bank.files.adding_commands import AddBankFiles
from infra.files import write_whole
from schemas.bank_credited import BankCredited
from schemas.bank_debited import BankDebited
from schemas.bank_statement_closed import BankStatementClosed
from tests.integration.banks.iso20022.connector_process import START_SECONDS, environment, running, take
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import start_process, wait_until
from tests.workflow_support.commands import execute
from tests.workflow_support.harness import Harness
from tests.workflow_support.inbound import Inbound
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.takes import PROFILE_BY_HAND
from workers.payout.bank import HttpBank
from workers.payout.instructions import BankStatus, TransferInstruction

__all__ = ["environment", "running"]

SWISS = {"type": "iban", "iban": "CH9300762011623852957", "bic": "UBSWCHZH80A", "holder_name": "A Seller"}
SOLD = TransferInstruction(
    end_to_end_id="w-1", amount_minor=1000, currency="EUR", destination_id="d-1", destination=SWISS
)


def test_connector_process_sends_payouts_and_publishes_credits(
    environment: dict[str, str], broker_url: str, tmp_path: Path
) -> None:
    public_key = make_signing_key(tmp_path / "bank.key")
    address = 'address = { town = "Berlin", country = "DE" }'
    (tmp_path / "bank.toml").write_text(PROFILE.replace("[folders]", f"{address}\n[folders]"))
    inbound = Inbound(broker_url)
    command = [sys.executable, "-m", "banks.iso20022"]
    log = (tmp_path / "bank.log").open("w")
    process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
    try:
        wait_until((tmp_path / "ready").exists, timeout_s=START_SECONDS)
        second = start_process(["banks.iso20022"], environment, tmp_path / "second.log")
        wait_until(lambda: second.log.exists() and "another connector is using" in second.log.read_text())
        assert second.terminate() == 0

        url = environment["HOLDFAST_BANK_URL"]
        stranger = httpx.get(url.replace("payout:an%20open%20word@", "") + "/transfers/w-1")
        assert stranger.status_code == httpx.codes.UNAUTHORIZED
        bank = HttpBank(url, timeout_s=5)
        assert bank.find("w-1").status is BankStatus.NEVER_SEEN
        assert bank.submit(SOLD).status is BankStatus.PENDING
        wait_until(lambda: any((tmp_path / "out").glob("*.xml")), timeout_s=START_SECONDS)
        [file] = (tmp_path / "out").glob("*.xml")
        assert [payment.end_to_end_id for payment in read_payment_file(file).payments] == ["w-1"]
        assert "<CdtrAgt><FinInstnId><BICFI>UBSWCHZH80A</BICFI>" in file.read_text()

        entries = [
            iso.Entry("10.00", "DBIT", "w-1", code="PMNT/ICDT/ESCT"),
            iso.Entry("12.50", text=["ACME-1"]),
        ]
        write_whole(tmp_path / "in" / "day.xml", iso.statement(entries, "100.00", "102.50").decode())
        wait_until(lambda: bank.find("w-1").status is BankStatus.SETTLED, timeout_s=START_SECONDS)
        bank.close()

        emitted = [take(inbound, public_key) for _ in entries]
        debited = BankDebited.model_validate(emitted[0])
        credited = BankCredited.model_validate(emitted[1])
        assert (debited.kind, debited.end_to_end_id, debited.amount) == ("transfer", "w-1", 1000)
        assert (credited.kind, credited.bank_reference, credited.amount) == ("payment", "ACME-1", 1250)
        assert credited.booked_at.date() == iso.DAY
        closed = BankStatementClosed.model_validate(take(inbound, public_key))
        assert (closed.opening, closed.closing, closed.entries) == (10_000, 10_250, len(entries))
        assert (closed.to, closed.statement_id) == (iso.DAY, credited.statement_id)
    finally:
        process.terminate()
        exit_code = process.wait(30)
        log.close()
        inbound.close()
    assert exit_code == 0, (tmp_path / "bank.log").read_text()


def test_connector_with_its_own_encryption_key_reads_an_added_file(running, connector):
    (running.folder / "bank.toml").write_text(PROFILE_BY_HAND)
    running.start()
    exported = iso.statement([iso.Entry("12.50", text=["ACME-1"])], "0.00", "12.50")
    with closing(Harness(connector.engine)) as harness:
        execute(harness, AddBankFiles(upload=RawFile.of("export.xml", exported)), prepares=True)
    running.wait_for_log("bank_file_read")
    assert [line["amount"] for line in connector.emitted()] == [1250]
