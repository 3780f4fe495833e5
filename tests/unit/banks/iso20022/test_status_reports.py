"""What each status in a pain.002 means for the payments of its file."""

import time
from datetime import UTC, datetime, timedelta

import pytest

from banks.iso20022.formats.answers import (
    PaymentOutcome,
    SentPayment,
    Status,
    by_file,
    payment_statuses,
    read_status_reports,
    supersedes,
)
from tests.workflow_support.iso_files import status_report

ACCEPTED = PaymentOutcome.ACCEPTED
REJECTED = PaymentOutcome.REJECTED
HELD = PaymentOutcome.HELD
NOON = datetime(2026, 12, 22, 12, tzinfo=UTC)


@pytest.fixture
def read(tmp_path):
    def read(content):
        (tmp_path / "report.xml").write_bytes(content)
        return read_status_reports(tmp_path / "report.xml", UTC)

    return read


def outcomes(report):
    statuses = payment_statuses(report, ["a", "b"])
    return tuple(statuses[name].outcome if name in statuses else None for name in "ab")


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        ({"group": "ACCP"}, (ACCEPTED, ACCEPTED)),
        ({"group": "RCVC"}, (ACCEPTED, ACCEPTED)),
        ({"group": "RJCT"}, (REJECTED, REJECTED)),
        ({"part": "RJCT"}, (REJECTED, REJECTED)),
        ({"group": "ACTC", "part": "RJCT"}, (REJECTED, REJECTED)),
        ({"group": "RJCT", "part": "ACCP"}, (HELD, HELD)),
        ({"group": "RJCT", "reason": "DUPL"}, (HELD, HELD)),
        ({"payments": [("a", "RJCT")], "reason": "AM05"}, (HELD, None)),
        ({"group": "PART", "payments": [("a", "RJCT")]}, (REJECTED, ACCEPTED)),
        ({"group": "PART", "payments": [("a", "ACSP")]}, (ACCEPTED, HELD)),
        ({"group": "PART", "payments": [("a", "RJCT"), ("NOTPROVIDED", "RJCT")]}, (REJECTED, HELD)),
        ({"group": "ACCP", "payments": [("a", "CANC")]}, (REJECTED, ACCEPTED)),
        ({"part": "RJCT", "payments": [("b", "ACCP")]}, (REJECTED, ACCEPTED)),
        ({"part": "RJCT", "payments": [("a", "RVNM"), ("b", "RCVC")]}, (REJECTED, REJECTED)),
        ({"part": "RJCT", "payments": [("b", "PDNG")]}, (REJECTED, HELD)),
        ({"group": "RVCM", "payments": [("a", "RVMC")]}, (HELD, HELD)),
        ({"group": "PATC", "part": "ACCP"}, (HELD, HELD)),
        ({"payments": [("a", "ACSC"), ("stranger", "RJCT")]}, (ACCEPTED, HELD)),
        ({"payments": [("a", "RJCT")]}, (REJECTED, None)),
        ({"payments": [("a", "ACCP"), ("a", "RJCT")]}, (HELD, None)),
        ({}, (None, None)),
    ],
)
def test_payment_gets_its_most_specific_status(read, report, expected):
    [parsed] = read(status_report("HF-1", **report))
    assert outcomes(parsed) == expected


@pytest.mark.parametrize("level", ["group", "part", "payments"])
@pytest.mark.parametrize("code", ["RVNM", "RVMC", "RVNA", "RVCM", "PATC", "PDNG", "PART", "WHAT"])
def test_pending_or_unknown_status_code_holds_the_payment(read, level, code):
    [parsed] = read(status_report("HF-1", **{level: [("a", code)] if level == "payments" else code}))
    assert payment_statuses(parsed, ["a"])["a"].hold_reason.startswith(f"{code} (")


def test_a_duplicate_is_recognised_among_several_reasons(read):
    second = b"</StsRsnInf><StsRsnInf><Rsn><Cd>DU01</Cd></Rsn></StsRsnInf>"
    [parsed] = read(status_report("HF-1", "RJCT", reason="NARR").replace(b"</StsRsnInf>", second))
    assert outcomes(parsed) == (HELD, HELD)


def test_unlisted_payment_is_held_if_more_rejections_are_counted_than_listed(read):
    count = b"</GrpSts><NbOfTxsPerSts><DtldNbOfTxs>2</DtldNbOfTxs><DtldSts>RJCT</DtldSts></NbOfTxsPerSts>"
    [parsed] = read(status_report("HF-1", "PART", payments=[("a", "RJCT")]).replace(b"</GrpSts>", count))
    assert outcomes(parsed) == (REJECTED, HELD)


def test_a_rejected_batch_belongs_to_the_file_that_its_id_names(read):
    content = status_report("HF-1", part="RJCT").replace(b"InfId>HF-1", b"InfId>HF-2")
    [parsed] = read(content)
    assert [(status.message_id, outcomes(status)) for status in by_file(parsed, {"HF-1", "HF-2"})] == [
        ("HF-1", (None, None)),
        ("HF-2", (REJECTED, REJECTED)),
    ]
    assert [outcomes(status) for status in by_file(parsed, {"HF-1"})] == [(HELD, HELD)]


@pytest.mark.parametrize(
    ("code", "held_with", "minutes_later", "expected"),
    [
        ("ACCP", "RVNM", 1, True),
        ("RCVC", "RVNM", 0, True),
        ("ACCP", "RVNM", -1, False),
        ("ACTC", "RVNM", 1, False),
        ("ACTC", "PATC", 1, True),
        ("RCVD", "PDNG", 1, False),
        ("RCVC", "PATC", 1, False),
    ],
)
def test_payment_held_by_the_bank_is_cleared_only_by_a_later_acceptance(
    code, held_with, minutes_later, expected
):
    payment = SentPayment(
        end_to_end_id="a",
        state="pending",
        bank_status=held_with,
        bank_status_at=NOON,
        hold_reason=Status(held_with).hold_reason,
    )
    assert supersedes(Status(code), NOON + timedelta(minutes=minutes_later), payment) is expected


@pytest.mark.system
def test_reading_time_is_linear_in_the_number_of_payments(read):
    def seconds(count):
        content = status_report("HF-1", payments=[(f"w-{number}", "RJCT") for number in range(count)])
        started = time.process_time()
        [parsed] = read(content)
        assert len(parsed.batches[0].payments) == count
        return time.process_time() - started

    # About 20 microseconds a payment; rebuilding the batch's fields for each took over a millisecond.
    assert seconds(20_000) < 4
