"""
The payment pool: books shops' orders and the bank's statement entries, and matches the two.

It runs as two processes, so that the login which books orders cannot create money. `worker.py` has the first
actor, and `bank_events.py` the others.

    queue           actor                does
    payment.intake  receive_orders       books `order.paid`, and asks the escrow pool to hold its money
    payment.bank    receive_bank_events  books credits, debits, statements and card providers' settlements
    payment.match   match_credits        tries again to match the entries in suspense
    payment.match   apply_settlements    applies the lines of providers' settlements to card orders

Emits: `order.rejected`, `order.funded`, `order.unfunded` and `order.payment_differs`; for card orders also
`order.surplus_changed`, `refund.settled` and `refund.failed`.

Subjects, lowest first. Each imports only those listed before it; `pyproject.toml` has the exceptions.

    settlements        card providers and their settlements
    orders             books orders
    statement_entries  books the bank's entries, and matches them to orders; suspense
    bank_events        declares the actors of the `bank-events` process
    worker             declares the actor of the `payment` process

Tables, by the package that writes them:

    settlements/        card_adjustments card_movements providers settlement_lines settlements
    orders/             payments
    statement_entries/  bank_credits bank_debits bank_statements

Start reading at `orders/handlers.py`, and then `statement_entries/matching.py`.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
