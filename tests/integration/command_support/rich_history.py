"""A database history that exercises every audit check."""

from collections.abc import Iterator
from datetime import timedelta
from functools import partial

import pytest
from sqlalchemy import Engine

from accounting.actions.fields import RawFile
from accounting.actions.store import Action, record_actions
from accounting.journal.chain import chain_postings, chain_records, chain_safeguards
from accounting.journal.postings import roll_up_postings
from holdfast.office.payouts.commands import (
    LostPayout,
    adopt_payout,
    execute_approval,
    execute_rejection,
)
from holdfast.office.payouts.platform_payout_commands import execute_shop_payout, propose_shop_payout
from holdfast.office.payouts.refusals import refuse_account
from holdfast.office.payouts.seller_payout_commands import (
    Payee,
    approve_seller_payout,
    propose_seller_payout,
)
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.commands import freeze_seller, unfreeze_seller
from holdfast.office.shops.carry_over.commands import CarryOverBalances
from holdfast.office.suspense.commands import RepayDebt, SplitCredit
from infra.crypto.destinations import destination_context
from infra.messaging.outbox import CommandRow
from infra.settings import PausePayoutsOn
from schemas.outgoing import FreezeReason
from tests.integration.command_support.password_history import add_password_changes
from tests.integration.command_support.proven import two_authenticated_operators
from tests.integration.workers.escrow.disputes.dispute_support import a_part_is_taken_back
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.cards import line, notice_reported, parts_of, provider_settled
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    SellersPlatform,
    bank_credited,
    bank_debited,
    credit_data,
    credit_requested,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    register_signers,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.links import add_link, enable_page
from tests.workflow_support.plain_shops import create_plain_shop
from tests.workflow_support.races import wait_for_autovacuum
from tests.workflow_support.schedules import a_run, allow_schedules
from tests.workflow_support.shop_costs import allow_costs
from workers.payment.statement_entries.store import close_statements
from workers.payout.ids import payout_id_of
from workers.payout.refunds.sending_back import send_credit_back
from workers.payout.transfers.decisions import TransferSource
from workers.payout.transfers.differences import BorneBy, book_difference
from workers.payout.transfers.store import ShopPayout
from workers.payout.withdrawals.decisions import Proposal, ReviewVerdict
from workers.payout.withdrawals.store import lock_pending, mark_decided_by, write_proposal
from workers.relay.days import Days
from workers.webhooks.store import Endpoint, write_endpoint


def _paid(harness: Harness, shop: str, splits: dict[str, int]) -> dict[str, object]:
    order = order_data(splits=splits)
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    return order


def _orders(harness: Harness, shop: str, announced: str) -> None:
    harness.released_order(shop, splits={"s-1": 10_000, "s-2": 1})
    first = order_data()
    # Twice, then with other content, and another order that claims its bank reference.
    harness.send_orders(order_paid(shop, first), order_paid(shop, first))
    harness.send_orders(order_paid(shop, first | {"buyer_id": "b-2"}))
    harness.send_orders(order_paid(shop, order_data(bank_reference=first["bank_reference"])))
    harness.send_orders(order_paid(shop, order_data() | {"amount": 1}))
    # A credit before its order, one that nothing explains, and a debit before its credit.
    early = order_data()
    harness.send_bank_events(bank_credited(credit_data(early)), bank_credited(credit_data(order_data())))
    harness.send_orders(order_paid(shop, early))
    harness.send_bank_events(bank_debited(debit_data(order_data())))
    harness.send_bank_events(statement_closed(statement_data("ACC", "2026-11-23", 0)))
    harness.send_orders(order_paid(announced, unconfirmed := order_data()))
    harness.pass_protection(announced, str(unconfirmed["order_id"]))
    harness.execute("INSERT INTO exposure_bounds VALUES (:shop, 'CNY', 1000000)", shop=announced)
    harness.fire_timers("release_hold")


def _an_unreconciled_day(harness: Harness) -> None:
    """Record a day that does not reconcile: the statement's opening balance is not the registered one."""
    harness.execute("""
        INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, added_at)
        VALUES ('sim', 'KEPT', 'KEPT', 'EUR', 'clients', false, clock_timestamp())
    """)
    harness.send_bank_events(statement_closed(statement_data("KEPT", "2026-11-23", 100, currency="EUR")))
    with harness.engine.begin() as connection:
        close_statements(connection)
    Days(harness.engine, PausePayoutsOn.SHORTFALL, settled_seconds=0).record()


def _recourse(harness: Harness, shop: str) -> None:
    resolved, open_, refunded = (_paid(harness, shop, {"s-1": 500, "s-2": 700}) for _ in range(3))
    harness.send_buyer_requests(dispute_opened(shop, resolved, dispute_id="d-resolved"))
    harness.send_buyer_requests(dispute_resolved(shop, "d-resolved", {"s-1": (100, 1)}))
    harness.send_buyer_requests(dispute_opened(shop, open_, dispute_id="d-open"))
    harness.send_buyer_requests(dispute_opened(shop, open_, dispute_id="d-refused", seller_ids=["s-9"]))
    harness.send_buyer_requests(refund_requested(shop, refunded, {"s-2": 700}))
    harness.send_buyer_requests(refund_requested(shop, refunded, {"s-2": 1}))
    harness.send_bank_events(bank_debited(debit_data(harness.released_order(shop, splits={"s-3": 2_000}))))


def _a_shortage_and_a_returned_credit(harness: Harness, shop: str) -> None:
    """A shop that bears a small shortage, and a credit that goes back."""
    harness.execute("INSERT INTO shop_tolerances VALUES (:shop, 'CNY', 50)", shop=shop)
    with harness.engine.begin() as connection:
        details = {"currency": "CNY", "before": 0, "after": 50}
        record_actions(
            connection,
            [Action(operator="ada", action="shop_tolerance_changed", subject=shop, why="", details=details)],
        )
        write_endpoint(connection, shop, Endpoint("https://shop.example.com/webhooks"))
        record_actions(
            connection, [Action(operator="ada", action="shop_webhook_set", subject=shop, why="", details={})]
        )
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, amount=9_950)))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 10_000}))
    paid_twice = credit_data(order, amount=9_950)
    harness.send_bank_events(bank_credited(paid_twice))
    with harness.transactions.begin("send_credit_back") as work:
        send_credit_back(work, bank_id="sim", statement_line=str(paid_twice["statement_line"]))
    harness.run()


def _a_shop_that_credits_a_seller(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=1_000)
    allow_costs(harness, shop, credit_limit=500)
    harness.released_order(shop, splits={"s-1": 1_000})
    execute(harness, AddClawback(shop=shop, seller="s-1", amount=920, currency="CNY", why="x"))
    harness.send_buyer_requests(credit_requested(shop, "s-1", 70))


def _a_shop_that_moves_in(harness: Harness) -> None:
    harness.send_bank_events(bank_credited(credit := credit_data(order_data(), amount=300)))
    file = RawFile("balances.csv", "seller_id,amount,currency\nold-1,1,CNY\nold-2,2,CNY\n")
    entry = {"bank": "sim", "line": credit["statement_line"]}
    execute(harness, CarryOverBalances(shop=harness.a_shop(), **entry, file=file, why="x"))
    harness.relay()


def _an_overpayment_that_a_rule_accepts(harness: Harness) -> None:
    shop = fresh("shop")
    order = order_data(splits={"s-1": 1_000})
    execute(harness, create_plain_shop(shop, accept_overpayments=True))
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, amount=1_050)))
    harness.fire_timers("match_credits")


def _credits_in_parts(harness: Harness, shop: str) -> None:
    """A credit that pays two orders and is reversed in part, and one that repays a debt."""
    orders = [order_data(splits={"s-1": amount}) for amount in (3_000, 2_000)]
    harness.send_orders(*(order_paid(shop, order) for order in orders))
    both, repayment = (credit_data(order_data(), amount=amount) for amount in (5_000, 300))
    harness.send_bank_events(bank_credited(both), bank_credited(repayment))
    named = {"bank": "sim", "shop": shop, "why": "x"}
    order_ids = [order["order_id"] for order in orders]
    execute(harness, SplitCredit(**named, line=both["statement_line"], order=order_ids))
    harness.send_bank_events(bank_debited(debit_data(both, amount=500, takes_back=both["statement_line"])))
    harness.released_order(shop, splits={"s-2": 100})
    execute(harness, AddClawback(shop=shop, seller="s-2", amount=400, currency="CNY", why="x"))
    execute(harness, RepayDebt(**named, line=repayment["statement_line"], seller="s-2"))
    harness.relay()


def _withdrawals(engine: Engine, shop: str) -> None:
    for script in ([SETTLED], [REJECTED], [PENDING]):
        bank = ScriptedBank(submit=script)
        harness = Harness(engine, bank=bank)
        platform = harness.platform(shop)
        seller = harness.a_seller(platform, available=5_000)
        harness.seller_withdraws(platform.withdraws(seller, 2_000))
        if script == [SETTLED]:
            bank.sends_back(bank.submitted[0].end_to_end_id)
            harness.handle(CommandRow("payout.bank", "collect_returns", "{}"))
            harness.seller_withdraws(platform.withdraws(seller, 1_000))
            _a_payout_returned_less_charges(harness, bank.submitted[-1].end_to_end_id)
            harness.seller_withdraws(platform.withdraws(seller, 9_000))
            harness.seller_withdraws(platform.withdraws(seller, 1, password=WRONG_PASSWORD))
            _delayed_withdrawals(harness, platform)
            for act in (partial(freeze_seller, reason=FreezeReason.REVIEW, is_silent=False), unfreeze_seller):
                with harness.transactions.begin("freeze_seller") as work:
                    act(work, shop, seller)
            # Booked, and its password not looked at yet.
            harness.book_withdrawals(platform.withdraws(seller, 1))
        harness.close()


def _a_payout_returned_less_charges(harness: Harness, end_to_end_id: str) -> None:
    """The operating account bears the charges that the banks deducted."""
    emitted = {"bank_reference": "", "amount": 900, "currency": "CNY", "booked_at": "2026-11-23T08:00:00Z"}
    emitted |= {"statement_line": "kept", "kind": "transfer_return", "end_to_end_id": end_to_end_id}
    harness.send_bank_events(bank_credited(emitted))
    with harness.transactions.begin("book_line") as work:
        assert book_difference(work, bank_id="sim", statement_line="kept", borne_by=BorneBy.HOUSE)


def _delayed_withdrawals(harness: Harness, platform: SellersPlatform) -> None:
    """Add five withdrawals: approved, rejected, in review, cooling off, and past the cooling-off."""
    careful = [harness.a_seller(platform, available=5_000) for _ in range(3)]
    harness.execute(
        "INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor)"
        " SELECT :shop, 'seller', unnest(CAST(:sellers AS text[])), 'CNY', 100",
        shop=platform.shop,
        sellers=careful,
    )
    harness.execute("INSERT INTO withdrawal_terms VALUES (:shop, '', 'EUR', 1, 1, 1, 1)", shop=platform.shop)
    for seller in careful:
        harness.seller_withdraws(platform.withdraws(seller, 2_000))
    acts = {"approve": execute_approval, "reject": execute_rejection}
    for seller, (verdict, act) in zip(careful, acts.items(), strict=False):
        with harness.transactions.begin("review_withdrawal") as work:
            payout_id = harness.value("SELECT payout_id FROM withdrawals WHERE seller_id = :s", s=seller)
            [pending] = lock_pending(work.connection, [payout_id])
            write_proposal(
                work.connection, payout_id, Proposal(ReviewVerdict(verdict), "ada"), why="", now=work.now
            )
            mark_decided_by(work.connection, payout_id, by="bob", why="", now=work.now)
            act(work, pending)
            if verdict == "reject":
                refuse_account(work, pending.withdrawal)
        harness.run()
    changed = harness.a_seller(platform, available=5_000)
    harness.send_seller_requests(platform.enrols(changed, destination_id="d-2"))
    for _ in range(2):
        harness.seller_withdraws(platform.withdraws(changed, 1_000, destination_id="d-2"))
    harness.end_cooling_off(
        harness.value("SELECT min(withdrawal_id) FROM withdrawals WHERE seller_id = :s", s=changed)
    )
    harness.fire_timers("resume_withdrawal")
    harness.send_seller_requests(platform.enrols(changed, destination_id="d-3"))
    harness.send_seller_requests(platform.removes_destination(changed, "d-3"))


def _fee_payouts(engine: Engine, shop: str) -> None:
    """Add three payouts of a shop's fees: paid, returned, and awaiting the second operator."""
    bank = ScriptedBank(submit=[SETTLED])
    harness = Harness(engine, bank=bank)
    harness.released_order(shop, splits={"s-9": 100_000})
    harness.execute(
        "INSERT INTO destinations (shop_id, seller_id, destination_id, details_encrypted, masked, added_at)"
        " VALUES (:shop, '', 'own', :details, '', clock_timestamp())",
        shop=shop,
        details=harness.vault.encrypt(b"{}", destination_context(shop, "", "own")),
    )
    for reference in ("goes", "comes back", "waits"):
        payout = ShopPayout(
            shop_id=shop,
            reference=reference,
            source=TransferSource.FEES,
            amount_minor=100,
            currency="CNY",
            destination_id="own",
        )
        with harness.transactions.begin("propose_shop_payout") as work:
            propose_shop_payout(work, payout, by="ada", why="")
        if reference != "waits":
            with harness.transactions.begin("approve_shop_payout") as work:
                execute_shop_payout(work, payout, by="bob", why="")
            harness.run()
    bank.sends_back(bank.submitted[-1].end_to_end_id)
    harness.collect_returns()
    harness.close()


def _schedules(harness: Harness) -> None:
    """Add a schedule that ran and was replaced, and its successor."""
    platform = harness.platform(harness.a_shop())
    allow_schedules(harness, platform.shop)
    seller = harness.a_seller(platform, available=1_000)
    harness.send_seller_requests(platform.sets_schedule(seller))
    harness.seller_withdraws(a_run(platform.shop, seller, 1_000))
    harness.send_seller_requests(platform.sets_schedule(seller, "sch-2", interval="monthly", day=31))


def _a_shop_that_closed(harness: Harness) -> None:
    platform = harness.platform(harness.a_shop())
    payee = Payee(platform.shop, harness.a_seller(platform, available=1_000), "d-1")
    harness.execute("UPDATE shops SET closing_since = now() WHERE shop_id = :shop", shop=platform.shop)
    with harness.transactions.begin("propose_seller_payout") as work:
        at_once = {"cooling_off": timedelta(), "notice": timedelta()}
        propose_seller_payout(work, payee, by="ada", why="", first_approver="ada", **at_once)
        approve_seller_payout(work, payee, by="bob", why="", first_approver="ada")
    harness.run()


def _a_shop_that_verifies(harness: Harness) -> None:
    """A payout to a verified seller, and one in review because the account has another holder."""
    platform = harness.platform(harness.a_shop())
    harness.execute("UPDATE shops SET verification_since = now() WHERE shop_id = :shop", shop=platform.shop)
    for name in ("Ada Seller", "Somebody Else"):
        seller = harness.a_seller(platform, available=1_000)
        harness.send_seller_requests(platform.verdict(seller, name=name))
        harness.seller_withdraws(platform.withdraws(seller, 500))


def _payouts_lost_in_restore(engine: Engine, shop: str) -> None:
    """Import one settled payout and one returned payout, both partly advanced."""
    bank = ScriptedBank(find=[SETTLED])
    harness = Harness(engine, bank=bank)
    platform = harness.platform(shop)
    for withdrawal in ("kept", "came back"):
        seller = harness.a_seller(platform, available=1_000)
        lost = LostPayout(
            payout_id=payout_id_of(shop, withdrawal),
            shop_id=shop,
            withdrawal_id=withdrawal,
            event_id="e",
            seller_id=seller,
            destination_id="d-1",
            amount_minor=4_000,
            currency="CNY",
        )
        with harness.transactions.begin("adopt_transfer") as work:
            adopt_payout(work, lost)
            details = {"payout_id": lost.payout_id}
            record_actions(
                work.connection,
                [
                    Action(
                        operator="ada", action="payout_adopted", subject=withdrawal, why="", details=details
                    )
                ],
            )
        harness.run()
    bank.sends_back(lost.payout_id.hex)
    harness.collect_returns()
    harness.close()


def _a_settlement_that_waits(harness: Harness) -> None:
    """A card order with a won case and a report whose credit has not arrived, and one refunded in full."""
    shop = harness.a_shop()
    provider = fresh("psp")
    harness.execute("INSERT INTO providers VALUES (:name, :shop, 'generic')", name=provider, shop=shop)
    order = order_data(provider=provider, provider_reference="pi_1")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(*map(provider_settled, parts_of(provider, "po_1", [line("payment", order)])))
    for state in ("dispute open", "dispute won"):
        harness.send_buyer_requests(notice_reported(shop, order, "dp_1", state, 100))
    refunded = order_data(provider=provider, provider_reference="pi_2", splits={"s-1": 700})
    harness.send_orders(order_paid(shop, refunded))
    harness.send_buyer_requests(refund_requested(shop, refunded, {"s-1": 700}))
    lines = [line("payment", refunded), line("refund", refunded, -700)]
    harness.send_bank_events(*map(provider_settled, parts_of(provider, "po_2", lines)))


def _other_safeguards(harness: Harness) -> None:
    """One row in each safeguard table that the rest of the history leaves empty, and a revoked key."""
    shop = harness.a_shop(prefix="ZZ", account="collects")
    for statement in (
        "INSERT INTO banks (bank_id) VALUES ('other')",
        "INSERT INTO bounds VALUES ('claims', '*', 100, 100)",
        "INSERT INTO bound_uses VALUES ('claims', :shop, 's-1', 'CNY', current_date, 100)",
        "INSERT INTO payout_pauses (shop_id, paused_by, reason) VALUES (:shop, 'ada', '')",
        "INSERT INTO release_pauses VALUES (:shop, now(), 'ada', '', now(), now() + interval '1 minute')",
        """INSERT INTO transfer_reviews
           VALUES (gen_random_uuid(), 'approve', 'ada', '', now(), 'ben', '', now())""",
        """INSERT INTO ended_instructions (end_to_end_id, payout_id, verdict, evidence, ended_at, asked_at)
           VALUES ('ended', gen_random_uuid(), 'made', '', now(), now())""",
        """INSERT INTO sender_keys (key_id, sender_kind, sender_id, scheme, public_key, scopes, revoked_at)
           VALUES (gen_random_uuid(), 'shop', :shop, 'v1a', sha256(''), '{orders}', now())""",
    ):
        harness.execute(statement, shop=shop)
    enable_page(harness, shop)
    add_link(harness, shop, "s-1")


@pytest.fixture(scope="module")
def history(engine: Engine) -> Iterator[Engine]:
    """Return a database with data for every audit check."""
    harness = Harness(engine)
    shop = harness.a_shop(fee_bps=250)
    _orders(harness, shop, harness.a_shop(funding="announced"))
    _recourse(harness, shop)
    a_part_is_taken_back(harness, shop)
    _a_shortage_and_a_returned_credit(harness, shop)
    _credits_in_parts(harness, harness.a_shop())
    _a_shop_that_credits_a_seller(harness)
    _a_shop_that_moves_in(harness)
    _withdrawals(engine, shop)
    add_password_changes(harness, harness.platform(shop))
    _fee_payouts(engine, shop)
    _payouts_lost_in_restore(engine, shop)
    _a_shop_that_closed(harness)
    _a_shop_that_verifies(harness)
    _schedules(harness)
    _a_settlement_that_waits(harness)
    _an_overpayment_that_a_rule_accepts(harness)
    _an_unreconciled_day(harness)
    harness.execute("""
        INSERT INTO forgotten (forgotten_id, forgotten_until, server, state, ended_at, ended_by)
        VALUES (gen_random_uuid(), clock_timestamp(), '{}', 'ended', clock_timestamp(), 'ada')
    """)
    _other_safeguards(harness)
    with engine.begin() as connection:
        register_signers(connection)
    two_authenticated_operators(harness)
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        assert roll_up_postings(connection) > 0
    with engine.begin() as connection:
        assert chain_postings(connection) > 0
        assert chain_safeguards(connection) > 0
        assert chain_records(connection) > 0
    # The newest postings lie behind the seal.
    harness.send_orders(order_paid(shop, order_data(splits={fresh("s"): 1})))
    yield engine
    harness.close()
