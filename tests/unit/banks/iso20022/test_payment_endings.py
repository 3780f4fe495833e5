"""When a payment may be cancelled, how long a debit is awaited, and whether it names the payee's account."""

from datetime import UTC, date, datetime

import pytest

from banks.calendars import StatementCalendar
from banks.ibans import is_other_account
from banks.iso20022.payments.lapsing import first_day_to_cancel
from workers.banking.awaited_debits import waits_until

TARGET = StatementCalendar(None, every_business_day=True).days
SENT = "DE89370400440532013000"


@pytest.mark.parametrize(
    ("execution_day", "handed_over_on", "first_day"),
    [
        ("2027-01-11", "2027-01-08", "2027-01-15"),
        ("2027-01-11", "2027-01-13", "2027-01-19"),
        # Good Friday and Easter Monday do not count.
        ("2027-03-24", "2027-03-24", "2027-04-01"),
    ],
)
def test_cancellation_waits_three_business_days_after_execution_and_submission(
    execution_day, handed_over_on, first_day
):
    found = first_day_to_cancel(
        TARGET,
        execution_day=date.fromisoformat(execution_day),
        handed_over_on=date.fromisoformat(handed_over_on),
    )
    assert found == date.fromisoformat(first_day)


@pytest.mark.parametrize(
    ("received_at", "until"),
    [
        ("2027-01-12T08:00", "2027-01-13T08:00"),
        ("2027-01-15T08:00", "2027-01-18T08:00"),
        # A statement that arrives on Saturday night leaves all of Monday.
        ("2027-01-16T02:00", "2027-01-19T00:00"),
    ],
)
def test_wait_for_a_debits_assignment_ends_one_business_day_after_it_arrives(received_at, until):
    found = waits_until(datetime.fromisoformat(received_at).replace(tzinfo=UTC), TARGET)
    assert found == datetime.fromisoformat(until).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("shown", "sent"),
    [
        ("de89 3704 0044 0532 0130 00", SENT),
        ("532013000", SENT),
        ("000000532013000", SENT),
        ("37040044/532013000", SENT),
        ("DE89****3000", SENT),
        ("XXXXXXXX3000", SENT),
        ("NOTPROVIDED", SENT),
        ("19-2000145399/0800", "CZ6508000000192000145399"),
        ("0500013M026", "FR1420041010050500013M02606"),
        ("GB33BUKB20201555555555", "55555555"),
        # Retention has erased the account that was sent.
        (SENT, ""),
    ],
)
def test_same_account_in_another_notation_is_recognised(shown, sent):
    assert not is_other_account(shown, sent)


@pytest.mark.parametrize(
    ("shown", "sent"),
    [
        ("DE02100500000054540402", SENT),
        ("532013001", SENT),
        ("10050000/532013000", SENT),
        ("DE89****3001", SENT),
        ("GB33BUKB20201555555555", "55555556"),
        ("12345678", "87654321"),
    ],
)
def test_different_account_is_recognised_as_different(shown, sent):
    assert is_other_account(shown, sent)
