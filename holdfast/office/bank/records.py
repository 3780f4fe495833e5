"""The bank accounts and payment files that proposals name."""

from collections.abc import Iterator, Sequence

from accounting.actions.result import utc
from accounting.actions.review import MOST_SHOWN, Proposed, Record, make_record, shown_for
from accounting.amounts import money
from banks.iso20022.payments.file_store import find_bank_file, find_missing_files
from infra.postgres import tables
from ledger.references import comparable


@shown_for("account", "payer_account")
def read_bank_account(about: Proposed, number: str) -> Iterator[Record]:
    """An account that a command names is shown whole: a masked number cannot be checked."""
    bank = about.options.get("bank")
    in_use = [
        account for account in about.rows(tables.bank_accounts, bank_id=bank) if account.ended_at is None
    ]
    same = [account for account in in_use if account.account_key == comparable(number)]
    currencies = {*about.values("currency"), *(account.currency for account in same)}
    yield make_record(
        "Bank account",
        ("Whole number", number),
        ("Bank", bank),
        *(
            ("Registered", f"{utc(account.added_at)}, {account.currency}, for {account.purpose}")
            for account in same
        ),
        *(
            ("Pays out now", account.account)
            for account in in_use
            if account.pays_out and account.currency in currencies
        ),
        *(
            ("Buyers pay into", account.account)
            for account in in_use
            if account.receives_currency in currencies
        ),
    )


def read_confirmed_list(about: Proposed) -> Iterator[Record]:
    details = about.effect[0]["details"]
    yield make_record(
        "The bank's list",
        # Stored data: a proposal of 0.13 names no period.
        ("Files received", details.get("period", "since the data loss began")),
        ("Known files", ", ".join(details["known"]) or "none"),
        *((f"Entered file {name}", total) for name, total in details["entered"].items()),
        *((f"Warning: {name}", "submitted, but not listed") for name in details["submitted_but_not_listed"]),
    )


def read_payment_file(about: Proposed) -> Iterator[Record]:
    return _read_payment_files(about, about.values("file"))


def read_missing_files(about: Proposed) -> Iterator[Record]:
    return _read_payment_files(about, find_missing_files(about.connection))


def _read_payment_files(about: Proposed, names: Sequence[str]) -> Iterator[Record]:
    for name in names:
        if (file := find_bank_file(about.connection, name)) is None or file["direction"] != "out":
            continue
        chosen_ids = about.values("payment")
        payments = [
            payment
            for payment in file["payments"]
            if not chosen_ids or payment["end_to_end_id"] in chosen_ids
        ]
        described = (
            f"{payment['end_to_end_id']}: {money(payment['amount'], payment['currency'])}, {payment['state']}"
            + (f", held by the bank ({payment['hold_reason']})" if payment["hold_reason"] else "")
            for payment in payments[:MOST_SHOWN]
        )
        total = payments and money(sum(payment["amount"] for payment in payments), payments[0]["currency"])
        yield make_record(
            f"Payment file {name}",
            ("State", ": ".join(filter(None, (file["state"], file["sentence"])))),
            ("Written", file["at"]),
            ("Affected", f"{len(payments)} of its {len(file['payments'])} payments"),
            ("Their total", total),
            *(("Payment", description) for description in described),
        )
