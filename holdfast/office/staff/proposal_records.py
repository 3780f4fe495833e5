"""
The records that a proposal names, as they are now: the entry, the order, the transfer, the key.

A dry run says what a command changes. These say what it is about, so that an approver can tell the wrong
entry or order from the right one. They are found by the names of the command's options.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, Table, func, select

from accounting.actions.command import WARNING, Content, Facts
from accounting.actions.context import Effect
from accounting.actions.store import find_actions
from accounting.amounts import money
from banks.iso20022.payments.file_store import find_bank_file, find_missing_files, find_origin
from banks.iso20022.payments.fitting_debits import find_fitting_files
from holdfast.office.bank.files.proposed import ADD_BANK_FILES, describe_added_files
from holdfast.office.payouts.batches.decisions import find_resets
from holdfast.office.payouts.facts import read_seller_facts, utc
from holdfast.office.sellers.actions import SELLER_FROZEN
from holdfast.office.sellers.figures import read_seller_figures
from holdfast.office.shops.balances import find_open_disputes, read_shop_balances
from holdfast.office.shops.carry_over.review import DOUBTS_SHOWN, review_sellers
from holdfast.office.staff.proposal_lists import BATCH
from infra.crypto.signatures import parse_ed25519_public
from infra.keys.senders import SenderKind, key_fingerprint, list_sender_keys
from infra.postgres import tables
from ledger.accounts import NO_SELLER
from ledger.ids import SellerId, ShopId
from ledger.references import comparable
from workers.banking.debit_store import find_debits_in_suspense
from workers.escrow.clawbacks.store import find_named_clawback
from workers.escrow.interruptions.decisions import ALL_SHOPS
from workers.payout.identity.destinations.store import list_destinations
from workers.payout.pauses.freeze_store import find_freeze
from workers.payout.pauses.store import PayoutPause, find_pauses
from workers.query.receipts.settlements import find_open_lines, find_settlements
from workers.query.shops.shop_list import find_shops

# The most items of one list that are shown; the rest are counted.
_SHOWN: Final = 20
_LARGEST_SHOWN: Final = 10
_FILES_SHOWN: Final = 200
_SHOP_BALANCES: Final = {
    "held": "Held plus unpaid",
    "available": "Available",
    "in_payout": "In payout",
    "refundable": "Owed to buyers",
    "fees": "Fees",
}


@dataclass(frozen=True, slots=True)
class Record:
    """One thing that a proposal is about."""

    title: str
    facts: Facts


def _record(title: str, *facts: tuple[str, object]) -> Record:
    """Build a record without its empty facts."""
    return Record(
        title,
        [(name, utc(value) if isinstance(value, datetime) else str(value)) for name, value in facts if value],
    )


@dataclass(frozen=True, slots=True)
class _Proposal:
    """A stored proposal, with the connection on which its records are read."""

    connection: Connection
    command: str
    options: Mapping[str, Any]
    proposed_at: datetime
    effect: Sequence[Mapping[str, Any]]

    @property
    def shop(self) -> ShopId:
        return ShopId(self.options.get("shop", ""))

    def values(self, *names: str) -> list[str]:
        """Return what was given for these options, which may be repeatable."""
        given = (self.options.get(name, []) for name in names)
        return [value for option in given for value in (option if isinstance(option, list) else [option])]

    def rows(self, table: Table, **equal: object) -> list[Row[Any]]:
        return [*self.connection.execute(select(table).filter_by(**equal).order_by(*table.primary_key))]


def read_records(
    connection: Connection, *, command: str, content: Content, proposed_at: datetime, effect: Effect | None
) -> list[Record]:
    """Return the records of a proposal that `approvals` has validated; unknown ones are left out."""
    about = _Proposal(
        connection=connection,
        command=command,
        options=content,
        proposed_at=proposed_at,
        effect=effect or (),
    )
    if command == ADD_BANK_FILES:
        # Never shortened: its approver vouches for every member.
        return [Record(title, facts) for title, facts in describe_added_files(about.effect)]
    records = [record for read in _READERS for record in read(about)]
    if len(records) > _SHOWN:
        return [*records[:_SHOWN], _record("More", ("Not shown", f"{len(records) - _SHOWN} records"))]
    return records


def _words(name: str | None) -> str:
    return (name or "").replace("_", " ")


def _nonzero(amount_minor: int | None, currency: str) -> str:
    return money(amount_minor, currency) if amount_minor else ""


def _entries(about: _Proposal) -> Iterator[Record]:
    for line in about.values("line", "lines", "takes_back") if "bank" in about.options else ():
        yield from _entry(about, about.options["bank"], line)


def _entry(about: _Proposal, bank: str, line: str) -> Iterator[Record]:
    for kind, table in (("Credit", tables.bank_credits), ("Debit", tables.bank_debits)):
        for entry in about.rows(table, bank_id=bank, statement_line=line):
            # The connector keeps buyers' accounts out of its events.
            file, payer = find_origin(about.connection, bank, entry.part_of or line) or (None, None)
            yield _record(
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
                ("Type", _words(entry.kind)),
                ("End-to-end id", entry.end_to_end_id),
                ("Surplus", kind == "Credit" and _nonzero(entry.surplus_minor, entry.currency)),
            )
            if kind == "Debit":
                yield from _fitting_files(about, line)
            for payment in (
                about.rows(tables.payments, payment_id=entry.payment_id) if entry.payment_id else ()
            ):
                yield _order(about, payment, "Matched order")
            if about.command == "suspense end" and kind == "Credit":
                for sent in about.rows(tables.credit_returns, credit_id=entry.credit_id):
                    yield _record("Return", *_instruction(sent))


def _fitting_files(about: _Proposal, line: str) -> Iterator[Record]:
    debits = find_debits_in_suspense(about.connection, lines=[line])
    if fitting := find_fitting_files(about.connection, debits, with_ended=True).get(line):
        yield _record(
            "Payment files that fit it",
            *((fit.file, fit.description) for fit in fitting[:_FILES_SHOWN]),
            ("Not shown", fitting[_FILES_SHOWN:] and f"{len(fitting) - _FILES_SHOWN} older files"),
        )


def _instruction(row: Row[Any]) -> list[tuple[str, object]]:
    """Return what the bank has said about a transfer, a refund or a returned credit."""
    return [
        ("State", _words(row.state)),
        ("Reason", _words(row.reason)),
        ("End-to-end id", row.end_to_end_id),
        ("Sent", row.sent_at),
        ("Bank refused it", row.refused_at),
        ("Bank contradicted itself", row.doubted_at),
        ("Bank's answer", row.bank_said),
    ]


def _orders(about: _Proposal) -> Iterator[Record]:
    for order in about.values("order"):
        yield from _named_order(about, about.shop, order)


def _named_order(about: _Proposal, shop: str | None, order: str) -> Iterator[Record]:
    for payment in about.rows(tables.payments, shop_id=shop, order_id=order, state="received"):
        yield _order(about, payment)


def _order(about: _Proposal, payment: Row[Any], title: str = "Order") -> Record:
    currency = payment.currency
    shares = [
        f"{hold.seller_id}: {money(hold.amount_minor, currency)}, {hold.state}"
        + (f", {money(hold.refunded_minor, currency)} refunded or reversed" if hold.refunded_minor else "")
        for hold in about.rows(tables.holds, payment_id=payment.payment_id)
    ]
    moved = about.rows(tables.card_movements, payment_id=payment.payment_id)
    return _record(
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
            ("Provider moved", f"{money(movement.amount_minor, currency)} {_words(movement.reason)}".strip())
            for movement in sorted(moved, key=lambda movement: movement.moved_at)
        ),
    )


def _refunds(about: _Proposal) -> Iterator[Record]:
    """A refund is named by its own id, or by that of the dispute that caused it."""
    orders = set()
    # `refund resolve` has a flag `dispute`, which says how to read its refund's id.
    is_flag = about.options.get("dispute") is True
    refunds = [("dispute" if is_flag else "refund", id_) for id_ in about.values("refund")]
    for origin, id_ in [*refunds, *(("dispute", id_) for id_ in about.values("dispute") if not is_flag)]:
        if origin == "dispute":
            for dispute in about.rows(tables.disputes, shop_id=about.shop, dispute_id=id_):
                orders.add(dispute.order_id)
                facts = (
                    ("Complaint", _words(dispute.complaint)),
                    ("Opened", dispute.opened_at),
                    ("State", dispute.state),
                )
                yield _record(f"Dispute {id_}", *facts)
        for refund in about.rows(tables.refunds, shop_id=about.shop, origin=origin, refund_id=id_):
            orders.add(refund.order_id)
            amount = ("Amount", money(refund.amount_minor, refund.currency))
            yield _record(f"Refund {id_}", amount, ("Requested", refund.requested_at), *_instruction(refund))
    for order in sorted(orders - {*about.values("order")}):
        yield from _named_order(about, about.shop, order)


def _losses(about: _Proposal) -> Iterator[Record]:
    for loss_id in about.values("loss"):
        of_order = {"shop_id": about.shop, "order_id": about.options.get("order")}
        for payment in about.rows(tables.payments, **of_order, state="received"):
            for loss in about.rows(tables.losses, **of_order, loss_id=loss_id):
                shares = (
                    f"{share['seller_id']}: {money(share['amount'], payment.currency)}"
                    for share in loss.shares or ()
                )
                yield _record(
                    f"Loss {loss_id}",
                    ("Assigned", loss.assigned_at),
                    *(("Borne by", share) for share in shares),
                )


def _clawbacks(about: _Proposal) -> Iterator[Record]:
    for name in about.values("claim"):
        found = find_named_clawback(about.connection, about.shop, name)
        for clawback in about.rows(tables.claims, claim_id=found.claim_id) if found else ():
            yield _record(
                f"Clawback {name}",
                ("Amount", money(clawback.amount_minor, clawback.currency)),
                ("Seller", clawback.seller_id),
                ("Order", clawback.order_id),
                ("Booked", clawback.made_at),
                ("By", " and ".join(filter(None, (clawback.operator, clawback.second_operator)))),
                ("Reason", clawback.reason),
            )


def _payouts(about: _Proposal) -> Iterator[Record]:
    """The payouts that the bank has been sent; the commands that review one have facts of their own."""
    payouts = []
    if about.command == "withdrawal end":
        payouts = about.rows(
            tables.withdrawals, shop_id=about.shop, withdrawal_id=about.options["withdrawal"]
        )
    if about.command == "shop payout end":
        payouts = about.rows(tables.shop_payouts, shop_id=about.shop, reference=about.options["reference"])
    for end_to_end_id in about.values("transfer"):
        for transfer in about.rows(tables.transfers, end_to_end_id=end_to_end_id):
            for table in (tables.withdrawals, tables.shop_payouts):
                payouts += about.rows(table, payout_id=transfer.payout_id)
        for table in (tables.refunds, tables.credit_returns):
            for refund in about.rows(table, end_to_end_id=end_to_end_id):
                amount = ("Amount", money(refund.amount_minor, refund.currency))
                yield _record(
                    "Refund", amount, ("Order", getattr(refund, "order_id", "")), *_instruction(refund)
                )
    for payout in payouts:
        seller = getattr(payout, "seller_id", NO_SELLER)
        payee = {"shop_id": payout.shop_id, "seller_id": seller, "destination_id": payout.destination_id}
        for transfer in about.rows(tables.transfers, payout_id=payout.payout_id):
            yield _record(
                f"Transfer to {seller or payout.shop_id}",
                ("Amount", money(payout.amount_minor, payout.currency)),
                *(("Account", account.masked) for account in about.rows(tables.destinations, **payee)),
                *_instruction(transfer),
            )


def _settlements(about: _Proposal) -> Iterator[Record]:
    if "settlement" not in about.options:
        return
    connection = about.connection
    provider = about.options["name"]
    settlement_id = about.options["settlement"]
    only = (provider, settlement_id)
    for settlement in find_settlements(connection, None, limit=1, only=only):
        yield _record(
            f"Settlement {settlement_id} of {provider}",
            ("Net amount", money(settlement.net, settlement.currency)),
            ("Shop", settlement.shop),
            ("Lines", f"{settlement.lines}, of which {settlement.open_lines} are open"),
            ("Received", settlement.received_at),
        )
        for line in about.values("line"):
            if about.command == "provider match":
                yield from _entry(about, settlement.bank, line)
                continue
            for open_line in find_open_lines(connection, None, limit=1, only=only, line_id=line):
                yield _record(
                    f"Provider's line {line}",
                    ("Amount", money(open_line.gross, open_line.currency)),
                    ("Reference", open_line.reference or "none"),
                    ("Fee", _nonzero(open_line.fee, open_line.currency)),
                    ("Type", _words(open_line.kind)),
                    ("In review", _words(open_line.cause)),
                )
        for order in about.values("order"):
            yield from _named_order(about, settlement.shop, order)


def _payment_files(about: _Proposal) -> Iterator[Record]:
    if not about.command.startswith(("bank files ", "suspense match-file")):
        return
    if about.command == "bank files confirm":
        details = about.effect[0]["details"]
        yield _record(
            "The bank's list",
            # Stored data: a proposal of 0.13 names no period.
            ("Files received", details.get("period", "since the data loss began")),
            ("Known files", ", ".join(details["known"]) or "none"),
            *((f"Entered file {name}", total) for name, total in details["entered"].items()),
            *(
                (f"Warning: {name}", "submitted, but not listed")
                for name in details["submitted_but_not_listed"]
            ),
        )
    names = about.values("file")
    if about.command == "bank files lost":
        names = find_missing_files(about.connection)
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
            for payment in payments[:_SHOWN]
        )
        total = payments and money(sum(payment["amount"] for payment in payments), payments[0]["currency"])
        yield _record(
            f"Payment file {name}",
            ("State", ": ".join(filter(None, (file["state"], file["sentence"])))),
            ("Written", file["at"]),
            ("Affected", f"{len(payments)} of its {len(file['payments'])} payments"),
            ("Their total", total),
            *(("Payment", description) for description in described),
        )


def _accounts(about: _Proposal) -> Iterator[Record]:
    """An account that a command names is shown whole: a masked number cannot be checked."""
    for number in about.values("account", "payer_account"):
        bank = about.options.get("bank")
        in_use = [
            account for account in about.rows(tables.bank_accounts, bank_id=bank) if account.ended_at is None
        ]
        same = [account for account in in_use if account.account_key == comparable(number)]
        currencies = {*about.values("currency"), *(account.currency for account in same)}
        yield _record(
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


def _sellers(about: _Proposal) -> Iterator[Record]:
    connection = about.connection
    for seller in map(SellerId, about.values("seller")):
        facts: list[tuple[str, object]] = []
        if about.command in {"seller unlock", "seller verify", "recover adopt payout"}:
            facts += read_seller_facts(connection, about.shop, seller, about.options.get("destination"))
        for figures in read_seller_figures(connection, about.shop, seller):
            facts += [
                ("Withdrawable", money(figures.withdrawable, figures.currency)),
                ("Held back", _nonzero(figures.held_back, figures.currency)),
                ("Held", _nonzero(figures.held, figures.currency)),
                ("Unpaid orders", _nonzero(figures.unpaid, figures.currency)),
                ("Debt", _nonzero(figures.owed, figures.currency)),
            ]
        if freeze := find_freeze(connection, about.shop, seller):
            silently = ", silently" if freeze.is_silent else ""
            facts += [("Frozen", f"{utc(freeze.frozen_at)}, {freeze.reason}{silently}")]
            subject = f"{about.shop}/{seller}"
            for action in find_actions(connection, action=SELLER_FROZEN.name, subject=subject, limit=1):
                facts += [("Frozen by", f"{action.operator}: {action.reason or 'no reason given'}")]
        if facts:
            yield _record(f"Seller {seller} of {about.shop}", *facts)


def _pauses(about: _Proposal) -> Iterator[Record]:
    pauses: Sequence[PayoutPause | Row[Any]]
    if about.command == "payouts resume":
        ended = (about.shop or None, about.options.get("shortfall", False))
        pauses = [
            pause for pause in find_pauses(about.connection) if (pause.shop, pause.is_shortfall) == ended
        ]
    elif about.command == "releases resume":
        pauses = about.rows(tables.release_pauses, shop_id=about.shop or ALL_SHOPS, resumed_at=None)
    else:
        return
    for pause in pauses:
        facts = (
            ("Since", pause.paused_at),
            ("By", pause.paused_by),
            ("Reason", pause.reason or "none given"),
        )
        yield _record(f"Pause of {about.shop or 'all shops'}", *facts)


def _keys(about: _Proposal) -> Iterator[Record]:
    if not about.values("ed25519", "hmac_file"):
        return
    kind: SenderKind = "shop" if about.shop else "bank"
    active = [key for key in list_sender_keys(about.connection, kind, about.options[kind]) if key["active"]]
    public = about.options.get("ed25519")
    yield _record(
        "New key",
        ("Public key", public or "none: it is a shared secret, which only its proposer has seen"),
        ("Fingerprint", public and key_fingerprint(parse_ed25519_public(public))),
        ("Active keys now", str(len(active))),
    )


def _shops(about: _Proposal) -> Iterator[Record]:
    if not about.command.startswith("shop ") or about.command.startswith("shop payout "):
        return
    connection = about.connection
    shop_id = about.shop
    for shop in find_shops(connection, shop_id):
        facts: list[tuple[str, object]] = [
            ("State", shop.state),
            ("Registered", shop.created_at),
            ("Prefixes", ", ".join(shop.reference_prefixes)),
        ]
        if about.command == "shop destination add":
            facts += [
                ("Account now", f"{destination.destination_id}: {destination.destination}")
                for destination in list_destinations(connection, shop_id, NO_SELLER)
            ]
        if about.command == "shop close":
            for currency, balances in read_shop_balances(connection, shop_id).items():
                facts += [
                    (label, _nonzero(balances[name], currency)) for name, label in _SHOP_BALANCES.items()
                ]
            facts += [("Open disputes", len(find_open_disputes(connection, shop_id)))]
        yield _record(f"Shop {shop_id}", *facts)


def _messages(about: _Proposal) -> Iterator[Record]:
    """Discarding has no dry run, so these are all that the approver sees of it."""
    if about.command != "quarantine discard":
        return
    of = tables.recorded_messages.c
    selected = (
        of.state == "open",
        of.first_seen_at <= about.proposed_at,
        *(of[name] == about.options[name] for name in ("reason", "kind") if name in about.options),
        *([of.record_id.in_([*map(UUID, ids)])] if (ids := about.values("ids")) else []),
    )
    counts = select(of.sender, func.count()).where(*selected).group_by(of.sender).order_by(of.sender)
    yield _record(
        "Messages by sender",
        *((sender or "Not recorded", count) for sender, count in about.connection.execute(counts)),
    )
    oldest = select(*of["record_id", "sender", "routing_key", "reason", "detail", "first_seen_at"])
    oldest = oldest.where(*selected).order_by(of.first_seen_at, of.record_id).limit(_SHOWN // 2)
    for message in about.connection.execute(oldest):
        yield _record(
            f"Message {message.record_id}",
            ("Sender", message.sender or "not recorded"),
            ("Routing key", message.routing_key),
            ("Refused", ": ".join(filter(None, (message.reason, message.detail)))),
            ("Arrived", message.first_seen_at),
        )


def _operators(about: _Proposal) -> Iterator[Record]:
    if about.command == "operator add":
        registered = about.rows(tables.operators, removed_at=None)
        yield _record(
            "Operators now",
            *(
                (operator.name, f"login {operator.login}: {', '.join(operator.roles)}")
                for operator in registered
            ),
        )


def _carried_balances(about: _Proposal) -> Iterator[Record]:
    """Every seller who is enrolled or was carried over before is shown: any may be a thief or a mistake."""
    if about.command != "shop carry-over":
        return
    details = about.effect[0]["details"]
    amounts: dict[SellerId, int] = details["balances"]
    listed = {seller: money(amount_minor, details["currency"]) for seller, amount_minor in amounts.items()}
    largest = sorted(amounts, key=lambda seller: (-amounts[seller], seller))[:_LARGEST_SHOWN]
    sellers = review_sellers(about.connection, about.shop, amounts)
    if sellers.doubts:
        yield _record(
            "Warning: doubtful ids",
            ("Sellers", f"{len(sellers.doubts):,} of {len(listed):,}"),
            *sorted(sellers.doubts.items())[:DOUBTS_SHOWN],
        )
    yield _record("Have had an order or enrolled", ("Sellers", f"{len(sellers.known):,} of {len(listed):,}"))
    yield _record("Largest balances", *((seller, listed[seller]) for seller in largest))
    earlier = sellers.carried
    enrolments = sellers.enrolments
    yield _record(
        "Carried over before",
        ("Sellers", f"{len({carried.seller_id for carried in earlier}):,} of {len(listed):,}"),
        *(
            (
                carried.seller_id,
                f"{money(carried.amount_minor, carried.currency)} on {utc(carried.credited_at)}",
            )
            for carried in earlier
        ),
    )
    yield _record(
        "Enrolled already",
        ("Sellers", f"{len(enrolments):,} of {len(listed):,}"),
        *(
            (seller, f"{'erased' if is_erased else f'since {utc(since)}'}, gets {listed[seller]}")
            for seller, since, is_erased in enrolments
        ),
    )


def _withdrawal_batch(about: _Proposal) -> Iterator[Record]:
    """These are as of the proposal, since only `approvals` can decrypt accounts and names."""
    if about.command != BATCH:
        return
    details = about.effect[0]["details"]
    batch = details["batch"]

    def describe(withdrawal: Mapping[str, Any]) -> tuple[str, str]:
        text = f"{money(withdrawal['amount'], details['currency'])} to seller {withdrawal['seller']}"
        return withdrawal["withdrawal"], "; ".join([text, *map(_words, withdrawal.get("reasons", ()))])

    if resets := sorted(find_resets(batch).items()):
        warnings = ((WARNING, f"seller {seller}: {reset.message}") for seller, reset in resets)
        yield _record("Recent password resets", *warnings)
    largest = sorted(batch["approved"], key=lambda withdrawal: -withdrawal["amount"])[:_LARGEST_SHOWN]
    yield _record("Largest withdrawals", *map(describe, largest))
    shared = [
        (WARNING, f"these sellers share an account number: {', '.join(sellers)}")
        for sellers in batch["shared_accounts"]
    ]
    yield _record("Account numbers that several sellers share", *shared or [("Found", "none")])
    if batch["left_out"]:
        yield _record("Left out, and still in review", *map(describe, batch["left_out"]))


# In the order in which they are shown: where the money comes from, then where it goes.
_READERS: Final[tuple[Callable[[_Proposal], Iterator[Record]], ...]] = (
    _entries,
    _settlements,
    _refunds,
    _losses,
    _clawbacks,
    _orders,
    _payouts,
    _payment_files,
    _accounts,
    _keys,
    _sellers,
    _pauses,
    _shops,
    _messages,
    _operators,
    _carried_balances,
    _withdrawal_batch,
)
