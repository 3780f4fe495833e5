"""A month of a small marketplace, with one of everything that an operator looks at."""

import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from accounting.journal.postings import roll_up_postings
from infra.messaging.recorded_messages import RecordedMessage, record_messages
from infra.settings import PausePayoutsOn
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    bank_credited,
    bank_debited,
    credit_data,
    dispute_opened,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from workers.payment.statement_entries.store import close_statements
from workers.relay.days import Days

SHOP: Final = "lantern"
ACCOUNT: Final = "NL41MOCK0000000001"
SELLERS: Final = ("s-1", "s-2", "s-3", "s-4", "s-5")
_PAST_ORDERS: Final = 120


@dataclass(frozen=True)
class Books:
    """`day` is the day of the bank's statement, and `transfer` the end-to-end id of withdrawal w-1."""

    day: str
    transfer: str
    message: str


def an_order(order_id, splits, **changes):
    reference = order_id.replace("o-", "LANTERN-")
    return order_data(
        order_id=order_id, splits=splits, currency="EUR", **{"bank_reference": reference} | changes
    )


def a_message(harness, **changes):
    """Quarantine a message, and return its record's id."""
    values = {
        "kind": "quarantine",
        "queue": "payment.intake",
        "exchange": "",
        "routing_key": "order.paid",
        "reason": "bad_signature",
        "detail": "no signature matches an active key",
        "content_type": "application/cloudevents+json",
        "headers": {},
    } | changes
    with harness.engine.begin() as connection:
        record_messages(connection, [RecordedMessage(**values)], now=datetime.now(UTC))
    return str(
        harness.value("SELECT record_id FROM recorded_messages WHERE body = :body", body=values["body"])
    )


def fill(engine) -> Books:
    harness = Harness(engine, bank=ScriptedBank(submit=[SETTLED]))
    day = str(datetime.now(UTC).date() - timedelta(days=1))
    harness.execute("INSERT INTO shops VALUES (:shop, 'active', 7, 'confirmed', 250)", shop=SHOP)
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim')")
    harness.execute(
        """INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, pays_out)
           VALUES ('sim', :account, :account, 'EUR', 'clients', true, true)""",
        account=ACCOUNT,
    )
    platform = harness.platform(SHOP)
    harness.send_seller_requests(*map(platform.enrols, SELLERS))
    orders = _orders_and_statement(harness, day)
    for order in orders[30:]:
        harness.pass_protection(SHOP, order["order_id"])
    harness.fire_timers("release_hold")
    for number, order in enumerate(orders[:30]):
        harness.pass_protection(SHOP, order["order_id"], but_for=f"{5 * number + 9} hours")
    harness.send_buyer_requests(dispute_opened(SHOP, orders[1], dispute_id="d-1", reason="It arrived broken"))
    harness.send_buyer_requests(refund_requested(SHOP, orders[2], {"s-3": 1_500}, refund_id="r-1"))
    _withdrawals(harness, platform)
    _spread_over_a_month(harness)
    _bank_files(harness, day)
    body = b'{\n  "type": "order.paid",\n  "data": {"order_id": "o-9", "account": "NL91ABNA0417164300"}\n}'
    message = a_message(harness, body=body)
    with engine.begin() as connection:
        roll_up_postings(connection)
    transfer = harness.value(
        "SELECT end_to_end_id FROM transfers JOIN payouts USING (payout_id) WHERE reference = 'w-1'"
    )
    harness.close()
    return Books(day, transfer, message)


def _orders_and_statement(harness, day):
    """Orders o-1000 and up are paid. The buyer of o-2000 mistyped the reference, and o-2001 is unpaid."""
    amounts = random.Random(7)  # noqa: S311 - the same books in every run
    orders = [
        an_order(f"o-{1000 + n}", {SELLERS[n % len(SELLERS)]: amounts.randrange(4_000, 90_000, 5)})
        for n in range(_PAST_ORDERS)
    ]
    mistyped = an_order("o-2000", {"s-2": 18_450})
    unpaid = an_order("o-2001", {"s-4": 18_450})
    harness.send_orders(
        *(order_paid(SHOP, order, event_id=f"e-{order['order_id']}") for order in (*orders, mistyped, unpaid))
    )
    on_statement = {"account": ACCOUNT, "statement_id": "st-1", "booked_at": f"{day}T12:00:00Z"}
    credits_ = [credit_data(order, statement_line=f"L-{n}", **on_statement) for n, order in enumerate(orders)]
    credits_ += [
        credit_data(mistyped, statement_line="L-900", bank_reference="LANTREN-2000", **on_statement),
        credit_data(
            mistyped,
            statement_line="L-901",
            bank_reference="",
            text="Invoice 77",
            amount=7_700,
            **on_statement,
        ),
    ]
    harness.send_bank_events(*map(bank_credited, credits_))
    closed = statement_data(
        ACCOUNT, day, 0, *(credit["amount"] for credit in credits_), currency="EUR", statement_id="st-1"
    )
    harness.send_bank_events(statement_closed(closed))
    with harness.engine.begin() as connection:
        close_statements(connection)
    Days(harness.engine, PausePayoutsOn.NEVER, settled_seconds=-3_600).record()
    charge = {
        "statement_line": "L-902",
        "bank_reference": "",
        "reason": "fee",
        "kind": "charge",
        "amount": 1_250,
    }
    harness.send_bank_events(bank_debited(credit_data(mistyped, account=ACCOUNT, **charge)))
    return orders


def _withdrawals(harness, platform):
    """Withdrawals w-1 and up are paid, w-90 is over a limit, and w-91 has a wrong password."""

    def withdraw(seller, amount, number, **more):
        harness.seller_withdraws(
            platform.withdraws(seller, amount, currency="EUR", withdrawal_id=f"w-{number}", **more)
        )

    for number in range(1, 21):
        withdraw(SELLERS[number % len(SELLERS)], 60_000 + 7_919 * number % 70_000, number)
    harness.execute(
        """INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor)
           VALUES (:shop, 'seller', 's-1', 'EUR', 100000)""",
        shop=SHOP,
    )
    withdraw("s-1", 150_000, 90)
    withdraw("s-2", 5_000, 91, password=WRONG_PASSWORD)


def _spread_over_a_month(harness):
    """Backdate the postings that the overview's chart adds up."""
    harness.execute("ALTER TABLE postings DISABLE TRIGGER USER; GRANT UPDATE ON postings TO CURRENT_USER")
    harness.execute("""
        UPDATE postings SET booked_at = booked_at - amount_minor % 149 % 30 * interval '1 day'
        WHERE (kind, cause_id) IN (
            SELECT 'payout_settled', payout_id FROM payouts WHERE reference <> 'w-1'
            UNION ALL SELECT 'payment_received', payment_id FROM holds WHERE state = 'released')
    """)
    harness.execute("""
        UPDATE postings SET booked_at = held_at FROM holds
        WHERE kind = 'payment_received' AND cause_id = payment_id AND state <> 'released'
    """)
    harness.execute("ALTER TABLE postings ENABLE TRIGGER USER; REVOKE UPDATE ON postings FROM CURRENT_USER")


def _bank_files(harness, day):
    harness.execute(
        """INSERT INTO connector.received_files (file, sha256, state, statements, entries, sentence)
           VALUES (:file, 'a', 'read', 1, 122, NULL),
                  ('camt053-truncated.xml', 'b', 'refused', 0, 0, 'the XML ends inside an entry')""",
        file=f"camt053-{day}.xml",
    )
    harness.execute(
        """INSERT INTO connector.payment_files
               (message_id, account, currency, instant, execution_day, stage, folder)
           VALUES ('HF-1', :account, 'EUR', false, now(), 'handed_over', '')""",
        account=ACCOUNT,
    )
    harness.execute(
        """INSERT INTO connector.transfers
               (end_to_end_id, amount_minor, currency, account, instant, state, message_id)
           SELECT end_to_end_id, amount_minor, currency, :account, false, 'settled', 'HF-1'
           FROM transfers JOIN payouts USING (payout_id) WHERE reference IN ('w-2', 'w-3')""",
        account=ACCOUNT,
    )
