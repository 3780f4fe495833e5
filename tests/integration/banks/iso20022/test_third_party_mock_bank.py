"""The connector exchanges files with the third-party package `mock-bank`, following that bank's clock."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Engine

from banks.iso20022.profile import read_profile
from banks.iso20022.statements.continuity import Break
from banks.iso20022.statements.reading_store import find_statements
from banks.iso20022.watch import statement_problems
from holdfast.sandbox.demo.mock_bank import MockBank
from tests.workflow_support.iso_connector import PROFILE, Connector

CLOSED = {"type": "iban", "iban": "NL84MOCK0000000003", "holder_name": "Initech"}
ELSEWHERE = {"type": "iban", "iban": "NL30MOCK0000000005", "holder_name": "Umbrella Logistics"}


@pytest.fixture(params=["pain.001.001.09", "pain.001.001.03"])
def connector(engine: Engine, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Connector]:
    profile = PROFILE.replace("[payments]", f'[payments]\nversion = "{request.param}"')
    (tmp_path / "bank.toml").write_text(profile.replace("DE02120300000000202051", MockBank.ACCOUNT))
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    connector.forget_everything()
    yield connector
    connector.kept.close()


@pytest.fixture
def bank(connector: Connector, tmp_path: Path) -> Iterator[MockBank]:
    folders = connector.profile.folders
    bank = MockBank(folders.out, folders.incoming, tmp_path)
    yield bank
    bank.close()


def behaves(bank: MockBank, behaviour: str, **parameters: int) -> None:
    bank.do("PATCH", "/accounts/ACME", behaviour=behaviour, parameters=parameters)


def test_payments_and_credits_are_booked_under_each_mock_bank_behaviour(
    connector: Connector, bank: MockBank
) -> None:
    def pay(*payments: tuple[str, dict[str, str]]) -> None:
        for end_to_end_id, destination in payments:
            connector.pay(end_to_end_id, 1000, **destination)
        connector.write()
        bank.do("POST", "/drop/scan")  # the bank collects the payment files
        connector.reader.read_new()

    def states(*end_to_end_ids: str) -> list[tuple[Any, Any]]:
        return [connector.state(end_to_end_id) for end_to_end_id in end_to_end_ids]

    pay(("w-1", ELSEWHERE), ("w-2", CLOSED))
    assert states("w-1", "w-2") == [("settled", None), ("rejected", "AC04")]

    bank.credit(2500, "Order ACME-123456")
    behaves(bank, "reject-file")
    pay(("w-3", ELSEWHERE))
    behaves(bank, "silent")
    pay(("w-4", ELSEWHERE))
    assert states("w-3", "w-4") == [("rejected", "FF01"), ("settled", None)]
    behaves(bank, "return-later", days=1)
    pay(("w-5", ELSEWHERE))
    assert states("w-5") == [("settled", None)]

    bank.pass_days()
    connector.reader.read_new()
    emitted = connector.emitted()
    assert sorted((line["kind"], line["amount"]) for line in emitted) == [
        ("payment", 2500),
        ("transfer", 1000),
        ("transfer", 1000),
        ("transfer", 1000),
    ]
    [credit] = [line for line in emitted if line["kind"] == "payment"]
    back = {"type": "return_of_credit", "bank_id": "haus", "bank_reference": "ACME-123456"}
    connector.pay("r-1", 2500, **back, statement_line=credit["statement_line"])
    behaves(bank, "accept")
    pay()
    bank.pass_days()
    connector.reader.read_new()
    assert states("w-5", "r-1") == [("returned", 1000), ("settled", None)]
    behaves(bank, "statement-gap")
    pay(("w-6", ELSEWHERE))
    bank.pass_days()
    connector.reader.read_new()
    assert states("w-6") == [("settled", None)], "known from the notification"
    [returned] = connector.book.returns_after(0, 10)
    assert returned["reason"] in {"AC04", "MD07"}

    with connector.engine.begin() as connection:
        statements = find_statements(connection, days=10_000)
    problems = statement_problems(statements, connector.profile, statements[-1]["read_at"])
    assert [problem.what for problem in problems if problem.what is not Break.MISSING_DAY] == [
        Break.DOES_NOT_ADD_UP
    ]
    refused = connector.query("SELECT file FROM connector.received_files WHERE state = 'refused'")
    assert [file for file in refused if "ACME" in file] == [], "but what is about other people's accounts"
