"""An erased seller has no password and no account, and comes back only through a password reset."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from unittest.mock import ANY

import pytest
from sqlalchemy import text

from accounting.errors import CommandFailed
from accounting.retention.personal_data import overwrite_payees
from banks.iso20022.payments.retention_store import erase_payers
from holdfast.office.sellers.clawback_commands import AddClawback, UndoClawback
from holdfast.office.sellers.commands import FreezeSeller, UnfreezeSeller
from holdfast.office.sellers.erasure.commands import EraseSeller
from holdfast.office.sellers.password_commands import ResetPassword
from holdfast.office.sellers.todo import ERASED_SELLERS
from holdfast.office.todo_list import Overdue, find_cases
from infra.keys.opening import prove_encrypted
from infra.keys.reencryption import count_under_other_keys
from infra.postgres.roles import grant_roles, role_name
from tests.workflow_support.banks import PENDING, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD, fresh, order_data, order_paid, refund_requested
from tests.workflow_support.links import add_link
from tests.workflow_support.schedules import allow_schedules
from workers.payout.identity.links.store import find_live_link

NEW_PASSWORD = "an entirely new one"


@pytest.fixture
def harness(make_harness):
    return make_harness(ScriptedBank(submit=[SETTLED]))


def erase(harness, platform, seller):
    return execute(harness, EraseSeller(shop=platform.shop, seller=seller, why="requested")).data


def a_paid_seller(harness, platform):
    """Return a seller who has withdrawn everything to `d-1`, and has never used `d-2`."""
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 10_000))
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    return seller


def stored_accounts(harness, seller):
    query = (
        "SELECT destination_id FROM destinations WHERE seller_id = :s AND details_encrypted <> '' ORDER BY 1"
    )
    return [row.destination_id for row in harness.execute(query, s=seller)]


def reasons(emitted):
    return [event.data.get("reason") for event in emitted]


def to_do(harness, seller):
    """Return the seller's cases on the to-do list, read with the metrics exporter's database role."""
    with harness.engine.connect() as connection:
        grant_roles(connection)
        connection.execute(text(f"SET LOCAL ROLE {role_name('viewer')}"))
        cases = find_cases(connection, ERASED_SELLERS, Overdue(0, 0), None).items
    return [(case.detail, case.amount, case.currency) for case in cases if case.id == seller]


def come_back(harness, platform, seller):
    request = platform.enrols(seller, password=NEW_PASSWORD, destination_id="d-3")
    assert reasons(harness.send_seller_requests(request)) == ["seller_erased"]
    reset = ResetPassword(shop=platform.shop, seller=seller, event=request.envelope.id, why="is back")
    for operator in ("ada", "ben"):
        execute(harness, reset, operator=operator)
    assert reasons(harness.seller_withdraws(platform.withdraws(seller, 1))) == ["seller_erased"]
    again = platform.enrols(seller, password=NEW_PASSWORD, destination_id="d-3")
    assert [event.type for event in harness.send_seller_requests(again)] == ["seller.accepted"]


def retain(harness, *, days_later):
    """Run the 30-day retention job as if it were `days_later` days from now."""
    before = harness.value("SELECT clock_timestamp()") + timedelta(days=days_later - 30)
    overwrite_payees(harness.engine, before=before)


def test_erasure_overwrites_unused_accounts_at_once_and_paid_ones_after_retention(harness, platform):
    seller = a_paid_seller(harness, platform)
    other = a_paid_seller(harness, platform)
    harness.emitted.clear()
    erased = erase(harness, platform, seller)
    assert (erased["overwritten"], erased["retained"]) == (["d-2"], ["d-1"])
    assert not erase(harness, platform, seller)["changed"]
    assert [(event.type, event.data) for event in harness.emitted] == [
        ("seller.erased", {"seller_id": seller, "sequence": ANY})
    ]
    retain(harness, days_later=29)
    assert stored_accounts(harness, seller) == ["d-1"]
    retain(harness, days_later=31)
    assert stored_accounts(harness, seller) == []
    assert stored_accounts(harness, other) == ["d-1", "d-2"]
    with harness.engine.connect() as connection:
        assert prove_encrypted(connection, harness.vault).broken == ()
        assert count_under_other_keys(connection, harness.vault) == {}


def _withdrawable(harness, platform, seller):
    harness.released_order(platform.shop, splits={seller: 500})


def _held(harness, platform, seller):
    harness.send_orders(order_paid(platform.shop, order_data(splits={seller: 500})))


def _owing(harness, platform, seller):
    _withdrawable(harness, platform, seller)
    harness.seller_withdraws(platform.withdraws(seller, 500))
    options = {"shop": platform.shop, "seller": seller, "amount": "5.00 CNY"}
    execute(harness, AddClawback.decode(options, why="fraud"))


def _at_the_bank(harness, platform, seller):
    _withdrawable(harness, platform, seller)
    harness.transfer_tools = replace(harness.transfer_tools, bank=ScriptedBank(submit=[PENDING]))
    harness.seller_withdraws(platform.withdraws(seller, 500))


def _unchecked(harness, platform, seller):
    harness.book_withdrawals(platform.withdraws(seller, 500))


def _frozen(harness, platform, seller):
    execute(harness, FreezeSeller(shop=platform.shop, seller=seller, reason="legal", silent=True))


@pytest.mark.parametrize(
    ("prepare", "obstacle"),
    [
        (_withdrawable, "5.00 CNY is available"),
        (_held, "5.00 CNY is held"),
        (_owing, "5.00 CNY is owed"),
        (_at_the_bank, "5.00 CNY is being paid out; unfinished payouts: 1"),
        (_unchecked, "unfinished payouts: 1"),
        (_frozen, "the seller is frozen"),
    ],
)
def test_erasure_is_refused_and_names_the_obstacle(harness, platform, prepare, obstacle):
    seller = harness.a_seller(platform)
    prepare(harness, platform, seller)
    with pytest.raises(CommandFailed, match=f"cannot be erased yet: {obstacle}"):
        erase(harness, platform, seller)
    assert stored_accounts(harness, seller) == ["d-1"]
    harness.run()
    assert reasons(harness.send_seller_requests(platform.enrols(seller))) == [None]


def test_erasure_is_refused_during_a_replay(harness, platform):
    seller = harness.a_seller(platform)
    harness.execute("INSERT INTO replays (since, asked_by, why, reached_at) VALUES (now(), 'ada', '', now())")
    with pytest.raises(CommandFailed, match="recovery from a data loss"):
        erase(harness, platform, seller)
    harness.execute("DELETE FROM replays")
    with pytest.raises(CommandFailed, match="has no seller"):
        erase(harness, platform, fresh("s"))


def test_erased_sellers_requests_are_rejected_without_a_password_check(harness, platform):
    seller = harness.a_seller(platform)
    erase(harness, platform, seller)
    answers = [
        *harness.send_seller_requests(
            platform.enrols(seller, destination_id="d-2"),
            platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD),
            platform.removes_destination(seller, "d-1"),
        ),
        *harness.seller_withdraws(platform.withdraws(seller, 1)),
    ]
    assert reasons(answers) == ["seller_erased"] * 4
    assert harness.value("SELECT count(*) FROM password_attempts WHERE seller_id = :s", s=seller) == 1


@pytest.mark.parametrize("moment", ["waiting", "being checked"])
def test_enrolment_overtaken_by_an_erasure_stores_nothing(harness, platform, monkeypatch, moment):
    seller = harness.a_seller(platform)
    harness.book_seller_requests(platform.enrols(seller, destination_id="d-2"))
    if moment == "waiting":
        erase(harness, platform, seller)
    else:
        monkeypatch.setattr(
            "workers.payout.identity.passwords.handlers.failpoint",
            lambda name: name == "password: checked" and erase(harness, platform, seller),
        )
    harness.run()
    assert [event.type for event in harness.emitted] == ["seller.erased", "seller.rejected"]
    assert stored_accounts(harness, seller) == []
    assert harness.value("SELECT password_hash FROM sellers WHERE seller_id = :s", s=seller) == ""


def test_erased_seller_who_never_enrolled_needs_a_reset_to_enrol(harness, platform):
    seller = fresh("s")
    harness.released_order(platform.shop, splits={seller: 500})
    options = {"shop": platform.shop, "seller": seller, "amount": "5.00 CNY"}
    execute(harness, AddClawback.decode(options, why="fraud"))
    erase(harness, platform, seller)
    come_back(harness, platform, seller)


def test_payout_returned_after_erasure_is_kept_until_the_seller_enrols_again(harness, platform):
    seller = a_paid_seller(harness, platform)
    erase(harness, platform, seller)
    harness.bank.sends_back(harness.bank.submitted[-1].end_to_end_id)
    harness.collect_returns()
    assert balance(harness.engine, platform.shop, seller)["available"] == 10_000
    retain(harness, days_later=31)
    assert stored_accounts(harness, seller) == ["d-1"]
    assert to_do(harness, seller) == [("withdrawable", 10_000, "CNY")]

    come_back(harness, platform, seller)
    assert to_do(harness, seller) == []
    to_old = platform.withdraws(seller, 10_000, password=NEW_PASSWORD)
    to_new = platform.withdraws(seller, 10_000, password=NEW_PASSWORD, destination_id="d-3")
    assert reasons(harness.seller_withdraws(to_old, to_new)) == ["unknown_destination", "under_review"]
    retain(harness, days_later=31)
    assert stored_accounts(harness, seller) == ["d-3"]


def test_erased_seller_is_on_the_to_do_list_while_money_remains(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    clawback = AddClawback(shop=platform.shop, seller=seller, amount="100.00 CNY", name="c-1", why="fraud")
    execute(harness, clawback)
    erase(harness, platform, seller)
    assert to_do(harness, seller) == []

    execute(harness, UndoClawback(shop=platform.shop, claim="c-1", why="a mistake"))
    orders = [order_data(splits={seller: 500}), order_data(splits={seller: 700}, currency="EUR")]
    harness.send_orders(*(order_paid(platform.shop, order) for order in orders))
    assert to_do(harness, seller) == [("held and withdrawable", 10_500, "CNY"), ("held", 700, "EUR")]

    execute(harness, clawback.model_copy(update={"name": "c-2"}))
    for order in orders:
        harness.send_buyer_requests(refund_requested(platform.shop, order, {seller: order["amount"]}))
    assert to_do(harness, seller) == []


def test_erased_sellers_bank_account_is_not_purged_while_the_seller_is_frozen(harness, platform):
    seller = a_paid_seller(harness, platform)
    erase(harness, platform, seller)
    _frozen(harness, platform, seller)
    retain(harness, days_later=31)
    assert stored_accounts(harness, seller) == ["d-1"]
    execute(harness, UnfreezeSeller(shop=platform.shop, seller=seller))
    retain(harness, days_later=31)
    assert stored_accounts(harness, seller) == []


def test_retention_deletes_an_erased_sellers_verified_name_unless_they_enrol_again(harness, platform):
    seller = fresh("s")
    other = fresh("s")

    def names():
        query = "SELECT DISTINCT seller_id FROM verified_names WHERE shop_id = :shop"
        return {row.seller_id for row in harness.execute(query, shop=platform.shop)}

    harness.send_seller_requests(platform.verdict(seller), platform.verdict(other))
    erase(harness, platform, seller)
    for _ in range(2):
        assert names() == {seller, other}
        retain(harness, days_later=0)
        assert names() == {other}
        harness.send_seller_requests(platform.verdict(seller))
    come_back(harness, platform, seller)
    retain(harness, days_later=31)
    assert names() == {seller, other}


def test_the_file_of_an_expired_proposal_is_deleted(harness):
    harness.execute("""
        INSERT INTO proposals
            (command, content, sealed, why, as_json, proposed_by, proposed_login, expires_at)
        SELECT 'seller verify', '{}', 'a name', why, false, 'ada', session_user,
               now() + make_interval(days => n)
        FROM (VALUES ('expired', -2), ('open', 2)) AS given(why, n)
    """)
    retain(harness, days_later=0)
    assert harness.execute("SELECT why FROM proposals WHERE sealed IS NOT NULL") == [("open",)]


def test_erasure_revokes_the_sellers_page_links_and_ends_their_payout_schedules(harness, platform):
    allow_schedules(harness, platform.shop)
    seller = harness.a_seller(platform)
    other = harness.a_seller(platform)
    tokens = [add_link(harness, platform.shop, seller_id) for seller_id in (seller, other)]
    harness.send_seller_requests(platform.sets_schedule(seller), platform.sets_schedule(other))
    harness.emitted.clear()
    erase(harness, platform, seller)
    assert [(event.type, event.data["seller_id"], event.data.get("reason")) for event in harness.emitted] == [
        ("seller.schedule_ended", seller, "seller_erased"),
        ("seller.erased", seller, None),
    ]
    assert reasons(harness.send_seller_requests(platform.sets_schedule(seller, "sch-2"))) == ["seller_erased"]
    with harness.engine.connect() as connection:
        assert [find_live_link(connection, token) is None for token in tokens] == [True, False]


def test_erasure_works_with_the_approvals_and_connector_database_roles(harness, platform, monkeypatch):
    enrolled = a_paid_seller(harness, platform)
    only_verified = fresh("s")
    allow_schedules(harness, platform.shop)
    harness.send_seller_requests(platform.verdict(only_verified), platform.sets_schedule(enrolled))
    with harness.engine.begin() as connection:
        grant_roles(connection)
        connection.execute(text(f"SET LOCAL ROLE {role_name('bank')}"))
        now = datetime.now(UTC)
        assert erase_payers(connection, "haus", after=0, before=now, now=now) == 0
    as_owner = EraseSeller.execute

    def as_approvals(command, context):
        context.connection.execute(text(f"SET LOCAL ROLE {role_name('approvals')}"))
        return as_owner(command, context)

    monkeypatch.setattr(EraseSeller, "execute", as_approvals)
    assert [erase(harness, platform, seller_id)["changed"] for seller_id in (enrolled, only_verified)] == [
        True,
        True,
    ]
