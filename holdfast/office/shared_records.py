"""The records that the proposals of several nouns show: an order, a statement entry and a shop."""

from collections.abc import Iterator
from typing import Any, Final

from sqlalchemy import Row

from accounting.actions.review import (
    Proposed,
    Record,
    in_words,
    make_record,
    nonzero,
    shown_for,
)
from accounting.amounts import money
from banks.iso20022.payments.file_store import find_origin
from banks.iso20022.payments.fitting_debits import find_fitting_files
from infra.postgres import tables
from workers.banking.debit_store import find_debits_in_suspense
from workers.query.shops.shop_list import find_shops

_FILES_SHOWN: Final = 200


@shown_for("order")
def read_named_order(about: Proposed, order: str) -> Iterator[Record]:
    return read_order(about, about.shop, order)


def read_order(about: Proposed, shop: str | None, order: str) -> Iterator[Record]:
    for payment in about.rows(tables.payments, shop_id=shop, order_id=order, state="received"):
        yield _order(about, payment)


def _order(about: Proposed, payment: Row[Any], title: str = "Order") -> Record:
    currency = payment.currency
    shares = [
        f"{hold.seller_id}: {money(hold.amount_minor, currency)}, {hold.state}"
        + (f", {money(hold.refunded_minor, currency)} refunded or reversed" if hold.refunded_minor else "")
        for hold in about.rows(tables.holds, payment_id=payment.payment_id)
    ]
    moved = about.rows(tables.card_movements, payment_id=payment.payment_id)
    return make_record(
        f"{title} {payment.order_id} of {payment.shop_id}",
        ("Amount", money(payment.amount_minor, currency)),
        ("Reference", payment.provider_reference or payment.bank_reference),
        ("Buyer", payment.buyer_id),
        ("Ordered", payment.paid_at),
        ("Funded", payment.funded_at or "not yet"),
        ("Charged back", payment.charged_back_at),
        ("Cancelled", payment.cancelled_at),
        *(("Seller", share) for share in sorted(shares)),
        *(
            (
                "Provider moved",
                f"{money(movement.amount_minor, currency)} {in_words(movement.reason)}".strip(),
            )
            for movement in sorted(moved, key=lambda movement: movement.moved_at)
        ),
    )


@shown_for("line", "lines", "takes_back")
def read_named_entry(about: Proposed, line: str) -> Iterator[Record]:
    if "bank" in about.options:
        yield from read_entry(about, about.options["bank"], line)


def read_entry(about: Proposed, bank: str, line: str) -> Iterator[Record]:
    for kind, table in (("Credit", tables.bank_credits), ("Debit", tables.bank_debits)):
        for entry in about.rows(table, bank_id=bank, statement_line=line):
            # The connector keeps buyers' accounts out of its events.
            file, payer = find_origin(about.connection, bank, entry.part_of or line) or (None, None)
            yield make_record(
                f"{kind} {line} at {bank}",
                ("Amount", money(entry.amount_minor, entry.currency)),
                ("Reference", entry.bank_reference or "none"),
                ("Text", entry.text),
                (
                    "Payer's account" if kind == "Credit" else "Payee's account",
                    entry.counter_account or payer or "not available",
                ),
                ("Booked", entry.booked_at),
                ("Bank's file", file),
                ("Type", in_words(entry.kind)),
                ("End-to-end id", entry.end_to_end_id),
                ("Surplus", kind == "Credit" and nonzero(entry.surplus_minor, entry.currency)),
            )
            if kind == "Debit":
                yield from _fitting_files(about, line)
            for payment in (
                about.rows(tables.payments, payment_id=entry.payment_id) if entry.payment_id else ()
            ):
                yield _order(about, payment, "Matched order")


def _fitting_files(about: Proposed, line: str) -> Iterator[Record]:
    debits = find_debits_in_suspense(about.connection, lines=[line])
    if fitting := find_fitting_files(about.connection, debits, with_ended=True).get(line):
        yield make_record(
            "Payment files that fit it",
            *((fit.file, fit.description) for fit in fitting[:_FILES_SHOWN]),
            ("Not shown", fitting[_FILES_SHOWN:] and f"{len(fitting) - _FILES_SHOWN} older files"),
        )


def describe_instruction(row: Row[Any]) -> list[tuple[str, object]]:
    """Return what the bank has said about a transfer, a refund or a returned credit."""
    return [
        ("State", in_words(row.state)),
        ("Reason", in_words(row.reason)),
        ("End-to-end id", row.end_to_end_id),
        # That may be days before any payment file leaves.
        ("Given to the bank connector", row.sent_at),
        ("Bank refused it", row.refused_at),
        ("Bank contradicted itself", row.doubted_at),
        ("Bank's answer", row.bank_said),
    ]


def read_shop(about: Proposed) -> Iterator[Record]:
    for shop in find_shops(about.connection, about.shop):
        yield make_record(
            f"Shop {about.shop}",
            ("State", shop.state),
            ("Registered", shop.created_at),
            ("Prefixes", ", ".join(shop.reference_prefixes)),
        )
