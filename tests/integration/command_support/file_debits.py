"""Debits of payment files that need an operator, as rows in the connector's journal."""

import secrets

from tests.workflow_support.events import bank_debited, debit_data, order_data


def add_submitted_file(harness, amount_minor):
    """Return the ids of a file that the bank has, and of its one pending payment."""
    file = f"HF{secrets.token_hex(7).upper()}"
    payment = secrets.token_hex(16)
    harness.execute(
        "INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day, stage,"
        " folder, upload_stage, handed_over_at)"
        " VALUES (:file, 'ACC', 'EUR', false, now(), 'handed_over', '', 'submitted', now())",
        file=file,
    )
    harness.execute(
        "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
        " message_id) VALUES (:payment, :amount, 'EUR', 'ACC', false, 'pending', :file)",
        payment=payment,
        amount=amount_minor,
        file=file,
    )
    return file, payment


def add_debit_without_ids(harness, amount_minor):
    """Return the line of a debit in suspense that has none of our ids."""
    debit = debit_data(order_data(), amount=amount_minor, currency="EUR", bank_reference="")
    harness.send_bank_events(bank_debited(debit))
    harness.execute(
        "INSERT INTO connector.lines (statement_line, is_credit, account, statement_id, booked_on,"
        " amount_minor, currency, kind, data, file, told_at)"
        " VALUES (:line, false, 'ACC', '1', now(), :amount, 'EUR', 'other', '{}', 'statement.xml', now())",
        line=debit["statement_line"],
        amount=amount_minor,
    )
    return debit["statement_line"]


def add_debit_to_another_account(harness, amount_minor):
    """Return the ids of a file and of its payment, whose debit names another payee's account."""
    file, payment = add_submitted_file(harness, amount_minor)
    harness.execute("UPDATE connector.transfers SET state = 'settled' WHERE end_to_end_id = :id", id=payment)
    harness.execute(
        "INSERT INTO connector.payee_mismatches (end_to_end_id, message_id, file)"
        " VALUES (:payment, :file, 'statement.xml')",
        payment=payment,
        file=file,
    )
    return file, payment
