"""
One case for each command that needs two operators: a function that prepares what the command acts on.

The function returns the arguments with which the first operator proposes the command; `--why` is added. The
database is in production mode, and every approval limit is 0.
"""

import json
import tomllib
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from banks.iso20022.added.delivery import Delivery
from banks.iso20022.profile import Profile
from banks.iso20022.statements.repeats import READ_ANYWAY
from holdfast.command_names import current_name
from holdfast.office.payouts.platform_payout_commands import execute_shop_payout, propose_shop_payout
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.commands import FreezeSeller
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.suspense.commands import ReturnCredit
from infra.crypto.destinations import destination_context
from infra.crypto.encryption import Vault
from ledger.ids import key_id
from tests.integration.command_support.command_runs import a_public_key
from tests.integration.command_support.file_debits import (
    add_debit_to_another_account,
    add_debit_without_ids,
    add_submitted_file,
)
from tests.integration.command_support.lost_transfers import lost_payout
from tests.integration.command_support.recorded_messages import a_message, record
from tests.integration.workers.payout.withdrawals.withdrawal_support import set_limits
from tests.workflow_support import iso_files as iso
from tests.workflow_support.banks import NO_ANSWER, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.by_hand import answering_dry_runs
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.earlier_releases import overcharged_order
from tests.workflow_support.events import (
    DESTINATION,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    fresh,
    order_data,
    order_paid,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.harness import ENCRYPTION_KEY, Harness
from tests.workflow_support.iso_connector import PROFILE
from workers.payout.instructions import BankStatus
from workers.payout.transfers.decisions import TransferSource
from workers.payout.transfers.store import ShopPayout

CASES = {}
# What a case keeps running until its test ends.
RUNNING = ExitStack()
EVIDENCE = ("--paid", "--evidence", "a letter")


@dataclass(frozen=True)
class Case:
    """
    How two operators run one command.

    `checker` is a command by which the second operator approves, instead of `proposal approve`. `involve`
    makes an operator need an approver for a command that others may run alone.
    """

    maker: tuple
    stdin: str = ""
    checker: tuple = ()
    involve: Callable = lambda _operator: None


def case(*names):
    def register(prepare):
        for name in names:
            CASES[name] = prepare
        return prepare

    return register


class World:
    """A new shop, and what a case adds to it; `bank` is the bank that the recovery commands query."""

    def __init__(self, staff, name, bank=None):
        self.staff = staff
        self.name = name
        self.bank = bank
        self.harness = staff.harness
        self.shop = self.harness.a_shop(fee_bps=1_000)
        self.platform = self.harness.platform(self.shop)

    def case(self):
        found = CASES[self.name](self)
        return found if isinstance(found, Case) else Case((*current_name(self.name).split(), *found))

    def seller(self):
        """Return a seller who can withdraw 90.00."""
        return self.harness.a_seller(self.platform, available=10_000)

    def order(self, amount=10_000):
        self.harness.send_orders(order_paid(self.shop, order := order_data(splits={"s-1": amount})))
        return order

    def paid_order(self):
        order = self.order()
        self.harness.send_bank_events(bank_credited(credit_data(order)))
        return order

    def credit(self, amount=10_000, **changes):
        credit = credit_data(order_data(), amount=amount, **changes)
        self.harness.send_bank_events(bank_credited(credit))
        return credit["statement_line"]

    def debit(self):
        self.harness.send_bank_events(bank_debited(debit := debit_data(order_data())))
        return debit["statement_line"]

    def close_shop(self):
        self.harness.execute("UPDATE shops SET closing_since = now() WHERE shop_id = :s", s=self.shop)

    def account(self, currency="NOK"):
        self.harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
        self.harness.execute(
            "INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, added_at)"
            " VALUES ('sim', :account, :account, :currency, 'clients', false, now())",
            account=(account := a_code()),
            currency=currency,
        )
        return account

    def shop_account(self):
        self.harness.released_order(self.shop, splits={"s-1": 100_000})
        self.harness.execute(
            "INSERT INTO destinations (shop_id, seller_id, destination_id, details_encrypted, masked,"
            " added_at) VALUES (:shop, '', 'main', :details, 'DE…3000', now())",
            shop=self.shop,
            details=self.harness.vault.encrypt(
                json.dumps(DESTINATION).encode(), destination_context(self.shop, "", "main")
            ),
        )

    def at_a_bank(self, answer):
        """Return a harness whose bank gives this answer to every transfer."""
        return closing(Harness(self.harness.engine, bank=ScriptedBank(submit=[answer], find=[answer])))

    def sent_long_ago(self, table):
        self.harness.execute(
            f"UPDATE {table} SET sent_at = now() - interval '9 days' WHERE state = 'unknown'"
        )

    def refund(self, answer):
        with self.at_a_bank(answer) as harness:
            order = self.paid_order()
            harness.send_buyer_requests(refund_requested(self.shop, order, {"s-1": 4_000}, refund_id="r-1"))


def a_code():
    return fresh("A").replace("-", "").upper()[:12]


@case("actions accept")
def a_manual_change(world):
    """The harness adds its shops with SQL, which the audit reports as a manual change."""
    return (f"shops/{world.shop}",)


@case("bank account add")
def a_new_account(world):
    world.account()
    return "sim", a_code(), "--currency", "NOK", "--purpose", "clients"


@case("bank account assign")
def cash_without_an_account(world):
    world.credit(900, currency="SEK")
    return "sim", world.account("SEK"), "--amount", "9.00 SEK", "--id", fresh("cash")


@case("bank account instructions")
def an_account_for_buyers(world):
    return "sim", world.account(), "--currency", "NOK", "--holder", "Acme AS", "--bic", "DNBANOKK"


@case("bank account end", "bank account payouts")
def an_account(world):
    return "sim", world.account()


def _a_payment_file(world, missing_since):
    # An earlier case's statement, which no connector reads here, would keep operators from ending the file.
    world.harness.execute("DELETE FROM connector.added_files")
    world.harness.execute(
        "INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day, stage,"
        f" folder, missing_since) VALUES (:file, 'ACC', 'EUR', false, now(), 'kept', '', {missing_since})",
        file=(file := fresh("HF")),
    )
    return file


@case("bank files add")
def an_exported_statement(world):
    engine = world.harness.engine
    by_hand = PROFILE.replace("[bank]", "[bank]\nby_hand = true").replace("every_seconds = 1\n", "")
    profile = Profile.model_validate(tomllib.loads(by_hand))
    # This connector only makes dry runs, so it has not read what an earlier case has added.
    world.harness.execute("DELETE FROM connector.added_files")
    delivery = Delivery(engine, profile, Ed25519PrivateKey.generate())
    delivery.publish_terms()
    RUNNING.close()
    RUNNING.enter_context(answering_dry_runs(engine, profile, Vault(ENCRYPTION_KEY), delivery))
    exported = iso.statement([iso.Entry("1.00")], "0.00", "1.00", message_id=fresh("M"), day=date(2025, 1, 2))
    return Case(("bank", "files", "add", "-"), stdin=exported.decode())


@case("bank files cancel")
def a_held_payment(world):
    world.harness.execute(
        "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
        " message_id, hold_reason) VALUES (:file, 5000, 'EUR', 'ACC', false, 'pending', :file, 'RVNM')",
        file=(file := _a_payment_file(world, "NULL")),
    )
    return file, "--payment", file, "--evidence", "a letter"


@case("bank files confirm")
def payments_in_doubt(world):
    world.harness.execute("INSERT INTO connector.journal (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    world.harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), now(), '{}') ON CONFLICT DO NOTHING"
    )
    listed = f"file,end_to_end_id,amount,currency,account\nHFNR6JLFHCQEWMJW,{'a' * 32},1.00,EUR,12345678\n"
    figures = ("--none-in-transit", "--count", "1", "--total", "1.00 EUR")
    return Case(("bank", "files", "confirm", *figures, "--list", "-", "--evidence", "a letter"), stdin=listed)


@case("bank files read-anyway")
def a_file_that_may_repeat_entries(world):
    world.harness.execute(
        "INSERT INTO connector.received_files (file, sha256, state, sentence)"
        " VALUES (:file, :file, 'refused', :reason)",
        file=(file := fresh("notification")),
        reason=f"statement N-2 may repeat booked entries; {READ_ANYWAY}",
    )
    return Case(("bank", "files", "read-anyway", file))


@case("bank files discard")
def a_file_that_a_stop_holds(world):
    world.harness.execute(
        "UPDATE connector.payment_files SET upload_stage = 'not_started', upload_changed_at = now()"
        " WHERE message_id = :file",
        file=(file := _a_payment_file(world, "NULL")),
    )
    with world.at_a_bank(NO_ANSWER) as harness:
        harness.seller_withdraws(world.platform.withdraws(seller := world.seller(), 4_000))
    world.harness.execute(
        "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
        " message_id) VALUES (:id, 4000, 'EUR', 'ACC', false, 'pending', :file)",
        id=harness.bank.submitted[-1].end_to_end_id,
        file=file,
    )
    execute(world.harness, FreezeSeller(shop=world.shop, seller=seller, reason="review"))
    return (file,)


@case("bank files left-out")
def a_payment_that_the_signer_left_out(world):
    # No connector runs, so earlier cases' debits are still in suspense, and must not fit this file.
    amount = 7_654 + world.harness.value("SELECT count(*) FROM bank_debits")
    file, _ = add_submitted_file(world.harness, amount)
    add_debit_without_ids(world.harness, amount)
    world.harness.execute(
        "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
        " message_id) VALUES (:file, 123, 'EUR', 'ACC', false, 'pending', :file)",
        file=file,
    )
    return file, "--payment", file, "--evidence", "a letter"


@case("bank files lost")
def a_missing_file(world):
    _a_payment_file(world, "now()")
    return ()


@case("bank files resolve")
def a_file_with_an_unknown_outcome(world):
    world.harness.execute(
        "UPDATE connector.payment_files SET upload_stage = 'unknown', upload_problem = 'it has vanished'"
        " WHERE message_id = :file",
        file=(file := _a_payment_file(world, "NULL")),
    )
    return file, "--outcome", "cancel", "--evidence", "a letter"


@case("bank files review")
def a_file_that_the_reviewer_has_taken(world):
    file, payment = add_debit_to_another_account(world.harness, 5_000)

    def make_taker(operator):
        query = "UPDATE connector.payment_files SET taken_by = :name WHERE message_id = :file"
        world.harness.execute(query, name=operator.name, file=file)

    make_taker(world.staff.ada)
    review = ("bank", "files", "review", file, "--payment", payment, "--finding", "a merger")
    return Case(review, involve=make_taker)


@case("bank key add")
def a_banks_key(_world):
    return "sim", "--ed25519", a_public_key()


@case("book funding", "book interest", "book write-off", "suspense return")
def a_credit(world):
    return "sim", world.credit()


@case("book charge")
def a_debit(world):
    return "sim", world.debit()


@case("book difference")
def a_payout_that_came_back_short(world):
    with world.at_a_bank(SETTLED) as harness:
        harness.seller_withdraws(world.platform.withdraws(world.seller(), 5_000))
        sent = harness.bank.submitted[-1].end_to_end_id
    entry = world.credit(4_750, bank_reference="", kind="transfer_return", end_to_end_id=sent)
    return "sim", entry, "--borne-by", "house"


@case("bound set")
def a_higher_approval_limit(_world):
    return "clawbacks", "--amount", "10.00 EUR"


@case("claim add")
def a_clawback(world):
    return "--shop", world.shop, "--seller", world.seller(), "--amount", "100.00 CNY"


@case("claim undo")
def a_booked_clawback(world):
    clawback = AddClawback(shop=world.shop, seller=world.seller(), amount="1.00 CNY", name="c-1", why="x")
    execute(world.harness, clawback)
    return "c-1", "--shop", world.shop


@case("dispute resolve")
def a_dispute_of_a_closed_shop(world):
    world.harness.send_buyer_requests(dispute_opened(world.shop, world.paid_order(), dispute_id="d-1"))
    world.close_shop()
    return world.shop, "d-1", "--part", "s-1=2.00 CNY"


@case("keys rotate")
def a_rotation_without_overlap(_world):
    return "--use", "sig", "--overlap-hours", "0"


@case("operator add")
def a_new_login(world):
    login = world.staff.office.a_login("new").login
    return fresh("new"), "--login", login, "--role", "finance"


@case("operator production")
def production_off(_world):
    return ("off",)


@case("payouts resume")
def a_pause(world):
    assert (
        world.staff.run(world.staff.sam, "payouts", "pause", "--shop", world.shop, "--why", "x").exit_code
        == 0
    )
    return "--shop", world.shop


@case("loss assign")
def a_chargeback_that_names_no_seller(world):
    shop = CardShop(world.harness)
    shop.settle(line("payment", order := shop.order(splits={"s-1": 6_000, "s-2": 4_000})))
    shop.settle(line("chargeback", order, -6_000))
    return shop.id, "dp_1", "--order", order["order_id"], "--part", "s-1=6000"


@case("loss withdraw")
def an_assigned_loss(world):
    shop = CardShop(world.harness)
    shop.assign(order := shop.order(), "dp_1", {"s-1": 6_000})
    return shop.id, "dp_1", "--order", order["order_id"]


@case("releases resume")
def a_pause_of_releases(world):
    paused = world.staff.run(world.staff.sam, "releases", "pause", "--shop", world.shop, "--why", "x")
    assert paused.exit_code == 0
    return "--shop", world.shop


@case("provider add")
def a_provider(world):
    return fresh("psp"), "--shop", world.shop, "--format", "generic"


@case("provider correct")
def a_refund_that_0_3_charged_twice(world):
    shop = CardShop(world.harness)
    return shop.id, overcharged_order(shop)["order_id"]


@case("provider match")
def an_unmatched_settlement(world):
    shop = CardShop(world.harness)
    settlement = shop.report(line("payment", shop.order()))
    return shop.provider, settlement, shop.entry(10_000, "no id")


@case("provider resolve")
def a_line_with_a_typo(world):
    shop = CardShop(world.harness)
    typo = line("payment", order := shop.order(), reference="typo")
    settlement = shop.report(typo)
    shop.entry(10_000, f"PAYOUT {settlement}")
    return shop.provider, settlement, typo["line_id"], "--order", order["order_id"]


@case("shop carry-over")
def balances_from_a_previous_system(world):
    world.harness.execute(
        "INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_day_minor)"
        " VALUES (:shop, 'shop', '', 'CNY', 100000)",
        shop=world.shop,
    )
    listed = "seller_id,amount,currency\nold-1,60.00,CNY\nold-2,40.00,CNY\n"
    return Case(("shop", "carry-over", world.shop, "sim", world.credit(), "--file", "-"), stdin=listed)


@case("shop deposit")
def a_deposit(world):
    shop = CardShop(world.harness)
    return "sim", shop.entry(400, "deposit"), "--shop", shop.id


@case("quarantine discard")
def a_banks_message(world):
    record(world.harness.engine, message := a_message(sender="banks/sim"))
    return "--reason", message.reason


@case("recover adopt payout")
def a_lost_payout(world):
    lost_payout(world.bank, world.shop, "w-1", 4_000)
    return "--shop", world.shop, "--withdrawal", "w-1", "--seller", world.seller(), "--destination", "d-1"


@case("recover adopt refund")
def a_lost_refund(world):
    sent = key_id("refund", world.shop, "refund", "r-1").hex
    world.bank.statuses[sent] = BankStatus.SETTLED
    world.bank.amounts[sent] = (4_000, "CNY")
    order = world.paid_order()["order_id"]
    return "--shop", world.shop, "--refund", "r-1", "--order", order, "--part", "s-1=40.00 CNY"


@case("refund cancel")
def an_unpaid_card_refund(world):
    shop = CardShop(world.harness)
    shop.settle(line("payment", order := shop.order()))
    world.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 100}, refund_id="r-1"))
    return "--shop", shop.id, "--refund", "r-1"


@case("refund end")
def a_refund_without_a_status(world):
    world.refund(NO_ANSWER)
    world.sent_long_ago("refunds")
    return world.shop, "r-1", *EVIDENCE


@case("refund request")
def an_order_of_a_closed_shop(world):
    order = world.paid_order()["order_id"]
    world.close_shop()
    return world.shop, "r-1", "--order", order, "--part", "s-1=5.00 CNY"


@case("order cancel")
def an_unpaid_order(world):
    world.harness.send_orders(order_paid(world.shop, order := order_data()))
    return world.shop, order["order_id"]


@case("order record-delivery")
def undelivered_orders(world):
    execute(world.harness, UpdateShop(shop=world.shop, period_starts="delivery"))
    return world.shop, "--order", world.paid_order()["order_id"], "--order", world.paid_order()["order_id"]


@case("order end-postponement")
def a_postponed_order(world):
    execute(world.harness, UpdateShop(shop=world.shop, period_starts="delivery", postpone_days=90))
    order = world.paid_order()
    deliver_by = datetime.now(UTC) + timedelta(days=60)
    world.harness.send_buyer_requests(order_postponed(world.shop, order, deliver_by))
    return world.shop, "--since", "2026-01-01T00:00:00Z"


@case("refund correct", "refund retry", "refund settle")
def a_failed_refund(world):
    world.refund(REJECTED)
    return "--shop", world.shop, "--refund", "r-1"


@case("seller limits", "shop limits")
def a_higher_withdrawal_limit(world):
    whose = (world.shop, world.seller()) if world.name == "seller limits" else (world.shop,)
    lowered = world.staff.run(world.staff.ada, *world.name.split(), *whose, "--per-day", "1.00 CNY")
    assert lowered.exit_code == 0, lowered.err
    return *whose, "--per-day", "2.00 CNY"


@case("seller payout propose", "seller payout approve")
def a_seller_of_a_closed_shop(world):
    payee = (world.shop, world.seller(), "--destination", "d-1")
    world.close_shop()
    checker = ("seller", "payout", "approve", *payee) if world.name.endswith("approve") else ()
    return Case(("seller", "payout", "propose", *payee), checker=checker)


@case("seller reset-password")
def a_forgotten_password(world):
    request = world.platform.enrols(seller := world.seller(), password="an entirely new one")
    world.harness.send_seller_requests(request)
    return world.shop, seller, "--event", request.envelope.id


@case("seller credit")
def a_seller_with_a_debt(world):
    seller = world.harness.a_seller(world.platform)
    execute(world.harness, AddClawback(shop=world.shop, seller=seller, amount="1.00 CNY", why="x"))
    return world.shop, seller, "--id", "c-1", "--amount", "1.00 CNY"


@case("seller destination add")
def a_seller_without_an_account(world):
    world.harness.released_order(world.shop, splits={"s-1": 1_000})
    world.close_shop()
    add = ("seller", "destination", "add", world.shop, "s-1", "final", "--file", "-")
    return Case(add, json.dumps(DESTINATION))


@case("seller erase", "seller request-export")
def a_seller_without_money(world):
    return world.shop, world.harness.a_seller(world.platform)


@case("seller unfreeze")
def a_frozen_seller(world):
    execute(world.harness, FreezeSeller(shop=world.shop, seller=(seller := world.seller()), reason="review"))
    return world.shop, seller


@case("seller verify")
def an_unverified_seller(world):
    return world.shop, world.seller(), "--reference", "case-1"


@case("seller unlock")
def a_locked_seller(world):
    world.harness.execute(
        "UPDATE sellers SET failed_attempts = 5 WHERE seller_id = :s", s=(seller := world.seller())
    )
    return world.shop, seller


@case("shop close")
def a_shop(world):
    return (world.shop,)


@case("shop collection add")
def a_new_prefix(world):
    return world.shop, "--reference-prefix", a_code()


@case("shop collection end")
def a_second_prefix(world):
    shop = world.harness.a_shop(prefix=(prefix := a_code()), account=a_code())
    return shop, "--reference-prefix", prefix


@case("shop destination add")
def a_shops_account(world):
    return Case(("shop", "destination", "add", world.shop, "main", "--file", "-"), json.dumps(DESTINATION))


@case("shop key add", "shop api-key add")
def a_shops_key(world):
    return world.shop, "--scope", "orders", "--ed25519", a_public_key()


@case("shop update")
def new_terms(world):
    assert world.staff.run(world.staff.ada, "topology", "apply").exit_code == 0
    return world.shop, "--fee-bps", "123"


@case("shop create")
def a_new_shop_with_a_key(world):
    assert world.staff.run(world.staff.ada, "topology", "apply").exit_code == 0
    out = world.staff.folder / f"{world.shop}.json"
    terms = ("--period-starts", "delivery", "--reference-prefix", a_code())
    return fresh("shop"), *terms, "--ed25519", a_public_key(), "--out", out


@case("shop page enable")
def a_shops_page(world):
    return world.shop, "--name", "Acme Market", "--ed25519", a_public_key()


@case("shop webhook set")
def a_shops_endpoint(world):
    assert world.staff.run(world.staff.ada, "topology", "apply").exit_code == 0
    given = (world.shop, "--url", "https://shop.example.com/webhooks", "--secret-file", "-")
    return Case(("shop", "webhook", "set", *given), stdin=f"whsec_{a_public_key()}")


@case("shop payout propose", "shop payout approve")
def a_shops_fees(world):
    world.shop_account()
    fees = ("--from", "fees", "--amount", "40.00 CNY", "--to", "main")
    checker = ("shop", "payout", "approve", world.shop, "p-1") if world.name.endswith("approve") else ()
    return Case(("shop", "payout", "propose", world.shop, "p-1", *fees), checker=checker)


@case("shop payout end")
def a_shop_payout_without_a_status(world):
    world.shop_account()
    payout = ShopPayout(
        shop_id=world.shop,
        reference="p-1",
        source=TransferSource.FEES,
        amount_minor=100,
        currency="CNY",
        destination_id="main",
    )
    with world.at_a_bank(NO_ANSWER) as harness:
        with harness.transactions.begin("pay_shop") as work:
            propose_shop_payout(work, payout, by="ada", why="")
            execute_shop_payout(work, payout, by="ben", why="")
        harness.run()
    world.sent_long_ago("transfers")
    return world.shop, "p-1", *EVIDENCE


@case("suspense accept", "suspense assign")
def a_credit_with_another_reference(world):
    entry = world.credit(10_100 if world.name == "suspense accept" else 10_000)
    return "sim", entry, "--shop", world.shop, "--order", world.order()["order_id"]


@case("suspense combine")
def two_credits(world):
    return (
        "sim",
        world.credit(4_000),
        world.credit(6_000),
        "--shop",
        world.shop,
        "--order",
        world.order()["order_id"],
    )


@case("suspense debit")
def a_debit_without_a_credit(world):
    return "sim", world.debit(), "--no-reversal"


@case("suspense end")
def a_return_without_a_status(world):
    entry = world.credit()
    with world.at_a_bank(NO_ANSWER) as harness:
        execute(harness, ReturnCredit(bank="sim", line=entry, why="x"))
        harness.run()
    world.sent_long_ago("credit_returns")
    return "sim", entry, *EVIDENCE


@case("suspense match-file")
def a_debit_without_our_ids(world):
    file, _ = add_submitted_file(world.harness, 6_543)
    return "sim", add_debit_without_ids(world.harness, 6_543), "--file", file


@case("suspense match-refund")
def a_refund_paid_by_hand(world):
    world.refund(REJECTED)
    amount = world.harness.value("SELECT amount_minor FROM refunds WHERE shop_id = :shop", shop=world.shop)
    debit = debit_data(order_data(), amount=amount, bank_reference="", kind="other")
    world.harness.send_bank_events(bank_debited(debit))
    return "sim", debit["statement_line"], "--shop", world.shop, "--refund", "r-1"


@case("suspense match-return")
def a_return_with_a_shortened_id(world):
    with world.at_a_bank(SETTLED) as harness:
        harness.seller_withdraws(world.platform.withdraws(world.seller(), 5_000))
        sent = harness.bank.submitted[-1].end_to_end_id
    entry = world.credit(5_000, bank_reference="", kind="other", end_to_end_id=sent[:18])
    return "sim", entry, "--transfer", sent


@case("suspense repay")
def a_repayment(world):
    seller = world.seller()
    execute(world.harness, AddClawback(shop=world.shop, seller=seller, amount="100.00 CNY", why="x"))
    return "sim", world.credit(1_000), "--shop", world.shop, "--seller", seller


@case("suspense split")
def a_credit_for_two_orders(world):
    orders = [word for amount in (4_000, 6_000) for word in ("--order", world.order(amount)["order_id"])]
    return "sim", world.credit(), "--shop", world.shop, *orders


@case("suspense undo")
def a_match(world):
    credit = credit_data(world.order())
    world.harness.send_bank_events(bank_credited(credit))
    return "sim", credit["statement_line"]


@case("withdrawal approve", "withdrawal reject")
def a_withdrawal_over_the_limit(world):
    world.harness.execute(
        "INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor)"
        " VALUES (:shop, 'seller', :seller, 'CNY', 1000)",
        shop=world.shop,
        seller=(seller := world.seller()),
    )
    world.harness.seller_withdraws(world.platform.withdraws(seller, 4_000, withdrawal_id="w-1"))
    return world.shop, "w-1"


@case("withdrawal approve-batch")
def a_withdrawal_over_the_shops_limit(world):
    set_limits(world.harness, world.shop, scope="shop", per_day=1_000)
    world.harness.seller_withdraws(world.platform.withdraws(world.seller(), 4_000, withdrawal_id="w-1"))
    return world.shop, "--currency", "CNY"


@case("withdrawal end")
def a_withdrawal_without_a_status(world):
    with world.at_a_bank(NO_ANSWER) as harness:
        harness.seller_withdraws(world.platform.withdraws(world.seller(), 4_000, withdrawal_id="w-1"))
    world.sent_long_ago("transfers")
    return world.shop, "w-1", *EVIDENCE
