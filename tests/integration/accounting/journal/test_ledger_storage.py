"""The ledger in PostgreSQL is append-only, books each effect once, and keeps correct balances."""

import threading
from collections.abc import Iterator
from uuid import UUID

import pytest
from sqlalchemy import Engine, text
from sqlalchemy.exc import DBAPIError, IntegrityError

from accounting.journal.balances import read_seller_balances
from accounting.journal.postings import (
    SellerCurrency,
    lock_available,
    record_postings,
    roll_up_postings,
)
from ledger.errors import ConflictingPosting
from ledger.ids import new_id
from ledger.postings import MAX_AMOUNT_MINOR, Posting, PostingKind
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.events import fresh
from tests.workflow_support.races import side_by_side, wait_for_autovacuum

pytestmark = pytest.mark.custom_plans


@pytest.fixture(autouse=True)
def _books_stay_right(engine: Engine) -> Iterator[None]:
    yield
    # These tests post without orders and withdrawals behind it, so only the ledger's own promises count.
    about_postings = {
        "the ledger sums to zero in each currency",
        "a stored withdrawable balance equals its postings",
        "no seller's account is negative",
    }
    assert not about_postings & find_violations(engine).keys()


def post(engine: Engine, *postings: Posting) -> None:
    with engine.begin() as connection:
        now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
        record_postings(connection, postings, booked_at=now)


def a_posting(
    kind: PostingKind, shop: str, amount: int, *, seller: str = "s-1", cause: UUID | None = None
) -> Posting:
    return Posting(
        kind=kind,
        cause_id=cause or new_id(),
        shop_id=shop,
        seller_id=seller,
        currency="CNY",
        amount_minor=amount,
    )


def released(shop: str, amount: int, *, seller: str = "s-1") -> list[Posting]:
    """Money that came in, was held and released."""
    cause = new_id()
    return [
        a_posting(kind, shop, amount, seller=seller, cause=cause)
        for kind in (PostingKind.HELD, PostingKind.RELEASED)
    ]


@pytest.mark.parametrize(
    "change",
    ["UPDATE postings SET amount_minor = amount_minor + 1", "DELETE FROM postings", "TRUNCATE postings"],
)
def test_a_posted_row_can_not_be_changed_or_removed(engine: Engine, change: str) -> None:
    """The test connects as the table's owner, who is also a superuser, and is still refused."""
    shop = fresh("shop")
    post(engine, *released(shop, 100))
    with pytest.raises(DBAPIError, match="rows are only ever inserted"), engine.begin() as connection:
        connection.execute(text(change))
    assert balance(engine, shop, "s-1") == {"available": 100, "received": -100}


def test_repeated_posting_changes_no_balance(engine: Engine) -> None:
    shop = fresh("shop")
    postings = released(shop, 100)
    post(engine, *postings)
    post(engine, *postings)
    assert balance(engine, shop, "s-1")["available"] == 100


def test_duplicate_posting_in_one_call_is_booked_once(engine: Engine) -> None:
    """The table stores an id once; the running balance must not count it twice."""
    shop = fresh("shop")
    postings = released(shop, 100)
    post(engine, *postings, *postings)
    key = SellerCurrency(shop, "s-1", "CNY")
    with engine.begin() as connection:
        assert lock_available(connection, [key]) == {key: 100}
    assert balance(engine, shop, "s-1")["available"] == 100


def test_one_posting_id_with_two_amounts_in_one_call_is_refused(engine: Engine) -> None:
    shop = fresh("shop")
    cause = new_id()
    with pytest.raises(ConflictingPosting):
        post(engine, *[a_posting(PostingKind.HELD, shop, amount, cause=cause) for amount in (100, 101)])
    assert balance(engine, shop, "s-1") == {}


def test_conflicting_repeat_of_a_posting_rolls_back_the_whole_call(engine: Engine) -> None:
    shop = fresh("shop")
    cause = new_id()
    post(engine, a_posting(PostingKind.HELD, shop, 100, cause=cause))
    other = a_posting(PostingKind.HELD, shop, 101, cause=cause)
    with pytest.raises(ConflictingPosting):
        post(engine, *released(shop, 5), other)
    assert balance(engine, shop, "s-1") == {"held": 100, "received": -100}


def test_available_balance_cannot_be_overdrawn(engine: Engine) -> None:
    shop = fresh("shop")
    post(engine, *released(shop, 100))
    with pytest.raises(IntegrityError, match="available_balances_not_negative_check"):
        post(engine, a_posting(PostingKind.PAYOUT_RESERVED, shop, 101))
    assert balance(engine, shop, "s-1")["available"] == 100


@pytest.mark.parametrize(
    ("columns", "constraint"),
    [
        ({"amount_minor": "0"}, "postings_amount_check"),
        ({"amount_minor": "-1"}, "postings_amount_check"),
        ({"amount_minor": "1000000000000001"}, "postings_amount_check"),
        ({"debit": "'held'", "credit": "'held'"}, "postings_two_accounts_check"),
        ({"currency": "'cny'"}, "postings_currency_check"),
        ({"seller_id": "''"}, "postings_seller_check"),
    ],
)
def test_database_constraints_refuse_an_invalid_posting(
    engine: Engine, columns: dict[str, str], constraint: str
) -> None:
    row = {
        "posting_id": "gen_random_uuid()",
        "kind": "'held'",
        "cause_id": "gen_random_uuid()",
        "shop_id": "'shop'",
        "seller_id": "'s-1'",
        "currency": "'CNY'",
        "debit": "'received'",
        "credit": "'held'",
        "amount_minor": "1",
        "booked_at": "clock_timestamp()",
    } | columns
    with pytest.raises(IntegrityError, match=constraint), engine.begin() as connection:
        connection.execute(
            text(f"INSERT INTO postings ({', '.join(row)}) VALUES ({', '.join(row.values())})")
        )


def test_concurrent_postings_leave_correct_balances(engine: Engine) -> None:
    shop = fresh("shop")
    sellers = [f"s-{n}" for n in range(5)]

    def work(worker: int) -> None:
        order = sellers if worker % 2 else sellers[::-1]
        for amount in range(1, 11):
            post(engine, *[row for seller in order for row in released(shop, amount, seller=seller)])
            post(engine, *[a_posting(PostingKind.PAYOUT_RESERVED, shop, amount, seller=s) for s in order])

    side_by_side(*[lambda worker=worker: work(worker) for worker in range(6)])
    for seller in sellers:
        assert balance(engine, shop, seller) == {"in_payout": 330, "received": -330}


def test_a_locked_balance_does_not_change_until_the_transaction_ends(engine: Engine) -> None:
    shop = fresh("shop")
    post(engine, *released(shop, 100))
    key = SellerCurrency(shop, "s-1", "CNY")
    finished = threading.Event()

    def release_more() -> None:
        post(engine, *released(shop, 50))
        finished.set()

    with engine.begin() as connection:
        assert lock_available(connection, [key]) == {key: 100}
        other = threading.Thread(target=release_more)
        other.start()
        assert not finished.wait(0.2)
        assert lock_available(connection, [key]) == {key: 100}
    other.join()
    assert balance(engine, shop, "s-1")["available"] == 150


def test_balances_may_exceed_64_bits(engine: Engine) -> None:
    shop = fresh("shop")
    post(engine, *[row for _ in range(9_500) for row in released(shop, MAX_AMOUNT_MINOR)])
    expected = 9_500 * MAX_AMOUNT_MINOR
    assert expected > 2**63
    assert read(engine, shop) == {"s-1": {"available": expected}}
    roll_up(engine)
    assert read(engine, shop) == {"s-1": {"available": expected}}


def test_seller_without_postings_has_a_zero_balance(engine: Engine) -> None:
    key = SellerCurrency(fresh("shop"), "nobody", "CNY")
    with engine.begin() as connection:
        assert lock_available(connection, [key]) == {key: 0}


# Rollups.


def roll_up(engine: Engine) -> int:
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        return roll_up_postings(connection)


def read(engine: Engine, shop: str) -> dict[str, dict[str, int]]:
    with engine.connect() as connection:
        return {
            row.seller_id: {
                name: value
                for name, value in (
                    ("held", row.held),
                    ("available", row.available),
                    ("in_payout", row.in_payout),
                    ("bank_cash", row.paid_out),
                    ("receivable", -row.owed),
                )
                if value
            }
            for row in read_seller_balances(connection, shop)
        }


def scanned(engine: Engine, shop: str, seller: str) -> dict[str, int]:
    accounts = balance(engine, shop, seller)
    accounts.pop("received", None)
    return accounts


def test_rollup_does_not_change_balances(engine: Engine) -> None:
    shop = fresh("shop")
    for amount in (100, 20, 3):
        post(engine, *released(shop, amount), a_posting(PostingKind.HELD, shop, amount))
        expected = scanned(engine, shop, "s-1")
        assert read(engine, shop) == {"s-1": expected}
        roll_up(engine)
        assert read(engine, shop) == {"s-1": expected}
    assert read(engine, shop) == {"s-1": {"held": 123, "available": 123}}


def test_second_rollup_adds_no_posting_again(engine: Engine) -> None:
    post(engine, *released(fresh("shop"), 100))
    assert roll_up(engine) > 0
    assert roll_up(engine) == 0


def test_posting_committed_after_newer_posting_and_rollup_still_counts_in_balances(
    engine: Engine,
) -> None:
    """Transaction ids are not in commit order, so the rollup must stop below every open transaction."""
    shop = fresh("shop")
    with engine.begin() as slow:
        now = slow.execute(text("SELECT clock_timestamp()")).scalar_one()
        record_postings(slow, released(shop, 100, seller="slow"), booked_at=now)
        post(engine, *released(shop, 50, seller="fast"))
        roll_up(engine)
        assert read(engine, shop) == {"fast": {"available": 50}}
    assert read(engine, shop) == {"fast": {"available": 50}, "slow": {"available": 100}}
    roll_up(engine)
    roll_up(engine)
    assert read(engine, shop) == {"fast": {"available": 50}, "slow": {"available": 100}}


def test_concurrent_rollups_count_each_posting_once(engine: Engine) -> None:
    shop = fresh("shop")
    post(engine, *[row for _ in range(50) for row in released(shop, 1)])
    side_by_side(*[lambda: roll_up(engine) for _ in range(4)])
    assert read(engine, shop) == {"s-1": {"available": 50}}


def test_balances_stay_consistent_during_concurrent_rollups_and_writes(engine: Engine) -> None:
    """The writers only move money from held to available, so every read must show the same total."""
    shop = fresh("shop")
    causes = [new_id() for _ in range(60)]
    post(engine, *[a_posting(PostingKind.HELD, shop, 10, cause=cause) for cause in causes])
    done = threading.Event()
    seen: list[int] = []

    def release(part: int) -> None:
        for cause in causes[part::3]:
            post(engine, a_posting(PostingKind.RELEASED, shop, 10, cause=cause))

    def keep_rolling_up() -> None:
        while not done.is_set():
            roll_up(engine)

    def keep_reading() -> None:
        while not done.is_set():
            [row] = read(engine, shop).values()
            seen.append(row.get("held", 0) + row.get("available", 0))

    def release_all() -> None:
        try:
            side_by_side(*[lambda part=part: release(part) for part in range(3)])
        finally:
            done.set()

    side_by_side(release_all, keep_rolling_up, keep_reading)
    assert set(seen) == {600}
    assert read(engine, shop) == {"s-1": scanned(engine, shop, "s-1")} == {"s-1": {"available": 600}}


def test_balances_can_be_read_for_one_seller(engine: Engine) -> None:
    shop = fresh("shop")
    post(engine, *released(shop, 1, seller="a"), *released(shop, 2, seller="b"))
    with engine.connect() as connection:
        [row] = read_seller_balances(connection, shop, {"b"})
    assert (row.seller_id, row.available) == ("b", 2)


def test_rollup_reads_only_postings_since_the_last_rollup(engine: Engine) -> None:
    """The rollup runs every few seconds, so a scan of the growing ledger would slow order processing."""
    shop = fresh("shop")
    post(engine, *[posting for _ in range(3_000) for posting in released(shop, 1)])
    roll_up(engine)
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.execute(text("ANALYZE postings"))
    post(engine, *released(shop, 1))
    read = text("SELECT seq_tup_read FROM pg_stat_xact_user_tables WHERE relname = 'postings'")
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        # What this session read before may not have been counted away yet.
        before = connection.execute(read).scalar_one()
        assert roll_up_postings(connection) > 0
        assert connection.execute(read).scalar_one() == before
