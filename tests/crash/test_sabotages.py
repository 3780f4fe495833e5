"""
Remove each safeguard in turn and verify that its check fails.

Every sabotage has a control case, in which the unchanged code passes the same check.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Engine

from accounting.audit.run import run_audit
from accounting.journal.unit_of_work import Transactions
from infra.failpoints import CRASH_EXIT_CODE
from infra.keys.own import ensure_own_keys
from infra.messaging.outbox_publisher import OutboxPublisher
from infra.rabbitmq import declaring, topology
from infra.rabbitmq.publisher import Publisher
from tests.crash.bank_at_edge import ExternalBank
from tests.crash.crash_sites import Site, open_site
from tests.crash.sabotages import CarelessPublisher, without_row_locks, without_unique_keys
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid, refund_requested
from tests.workflow_support.harness import DAY_SECONDS, Harness, database_engine
from tests.workflow_support.outsider import order_data as signed_order_data
from tests.workflow_support.races import met_at_a_lock
from workers.payment.orders import handlers as payment
from workers.payout.identity.passwords import handlers as password_handlers
from workers.payout.identity.passwords import store as payout_store


@pytest.fixture
def scratch_database_url(databases: Any, migrated_template: str) -> Iterator[str]:
    """A database whose schema a test may damage."""
    name = databases.create(template=migrated_template)
    yield databases.url(name)
    databases.drop(name)


@pytest.fixture
def harness(scratch_database_url: str) -> Iterator[Harness]:
    with database_engine(scratch_database_url) as engine:
        harness = Harness(engine)
        yield harness
        harness.close()


def audit_violations(engine: Engine) -> set[str]:
    """Return the names of the invariants that the audit finds broken; no relay keeps the chain here."""
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        broken = {finding.check.name for finding in run_audit(connection) if not finding.ok}
    return broken - {"postings_are_chained_in_time"}


# --- the unique key -------------------------------------------------------------------------------


@pytest.mark.parametrize("sabotaged", [False, True])
def test_audit_detects_a_duplicate_payment_when_unique_keys_are_dropped(
    harness: Harness,
    sabotaged: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    if sabotaged:
        harness.execute(without_unique_keys("payments"))
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_orders(order_paid(shop, order))
    assert ("one_effect_per_business_key" in audit_violations(harness.engine)) == sabotaged
    if not sabotaged:
        assert audit_violations(harness.engine) == set()


# --- the row lock ---------------------------------------------------------------------------------


@pytest.mark.parametrize("sabotaged", [False, True])
def test_release_racing_a_refund_without_row_locks_is_detected(
    harness: Harness,
    scratch_database_url: str,
    sabotaged: bool,  # noqa: FBT001
) -> None:
    """Without row locks, the release and the refund both read the hold before either changes it."""
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(shop, order["order_id"])
    hold_id = harness.value("SELECT hold_id FROM holds WHERE order_id = :order", order=order["order_id"])
    refund = refund_requested(shop, order, {"s-1": 10_000})
    failures: list[Exception] = []

    def recording_failures(act: Callable[[], None]) -> Callable[[], None]:
        def run() -> None:
            try:
                act()
            except Exception as error:  # noqa: BLE001 - a constraint that refuses has noticed it too
                failures.append(error)

        return run

    spoiled: AbstractContextManager[None] = (
        without_row_locks(harness.engine, "holds") if sabotaged else nullcontext()
    )
    with spoiled, database_engine(scratch_database_url) as unspoiled:
        met_at_a_lock(
            unspoiled,
            "SELECT 1 FROM holds WHERE order_id = :order FOR UPDATE",
            recording_failures(lambda: harness.release(hold_id)),
            recording_failures(lambda: harness.receive_escrow_events(refund)),
            order=order["order_id"],
        )
        harness.run()
    assert bool(failures or audit_violations(harness.engine)) == sabotaged


# --- the acknowledgement --------------------------------------------------------------------------


@pytest.fixture
def site(
    make_vhost: Callable[[], str], scratch_database_url: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("sabotage")
    # Nothing is paid out here.
    bank = ExternalBank(folder, "", url="http://127.0.0.1:9")
    with open_site(
        broker_url=make_vhost(),
        database_url=scratch_database_url,
        bank=bank,
        folder=Path(folder, "site"),
        sellers=False,
    ) as site:
        yield site


@pytest.mark.parametrize(("sabotage", "lost"), [(None, 0), ("acknowledge_before_commit", 1)])
def test_an_order_acknowledged_before_its_commit_is_counted_as_lost(
    site: Site, sabotage: str | None, lost: int
) -> None:
    child = site.start(crash_at="receive_orders: before commit", sabotage=sabotage)
    site.shop.send_event("order.paid", signed_order_data())
    assert child.ended.result(60) == CRASH_EXIT_CODE
    applied = site.value("SELECT count(*) FROM payments")
    assert 1 - applied - site.left_in(topology.PAYMENT_INTAKE) == lost


# --- the confirm ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("publisher_class", "lost"), [(Publisher, 0), (CarelessPublisher, 1)])
def test_an_event_published_without_confirm_is_counted_as_lost(
    harness: Harness, broker_url: str, publisher_class: type[Publisher], lost: int
) -> None:
    """
    The shop's queue does not exist. Only a publisher that checks the broker's confirmation notices
    that the event was not delivered.
    """
    declaring.apply(broker_url, DAY_SECONDS)
    shop = harness.a_shop(state="suspended")
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    publisher = publisher_class(broker_url)
    try:
        outbox = OutboxPublisher(
            harness.engine,
            publisher,
            harness.keys.signer,
            now=harness.clock.now,
            timeout_seconds=10,
            day_seconds=DAY_SECONDS,
        )
        transactions = Transactions(harness.engine, after_commit=outbox.publish_committed, grace_seconds=2)
        payment.receive_orders(transactions, [order_paid(shop, order_data())])
    finally:
        publisher.close()
    emitted = harness.value("SELECT count(*) FROM events WHERE shop_id = :shop", shop=shop)
    waiting = harness.value(
        "SELECT count(*) FROM outbox WHERE shop_id = :shop AND published_at IS NULL", shop=shop
    )
    arrived = 0  # there is no queue in which it could be
    assert emitted - waiting - arrived == lost


# --- the count ------------------------------------------------------------------------------------


class PowerCut(BaseException):
    """The process ends here."""


@pytest.mark.parametrize(("sabotaged", "free_guesses"), [(False, 0), (True, 1)])
def test_wrong_password_is_counted_even_if_the_process_crashes_after_checking_it(
    harness: Harness,
    monkeypatch: pytest.MonkeyPatch,
    sabotaged: bool,  # noqa: FBT001 - a parameter of the test
    free_guesses: int,
) -> None:
    """
    If attempts were counted only after the check, an attacker who can crash the process would have
    unlimited guesses. The sabotaged case shows one such uncounted guess.
    """
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=1_000)
    check = password_handlers._check
    guesses = []

    def check_and_die(*given: Any) -> Any:
        guesses.append(check(*given).ok)
        raise PowerCut

    monkeypatch.setattr(password_handlers, "_check", check_and_die)
    if sabotaged:
        monkeypatch.setattr(payout_store, "mark_counted", lambda *_args, **_named: None)
    with pytest.raises(PowerCut):
        harness.seller_withdraws(platform.withdraws(seller, 1_000, password="incorrect horse"))
    counted = harness.value("SELECT failed_attempts FROM sellers WHERE seller_id = :seller", seller=seller)
    assert guesses == [False]
    assert len(guesses) - counted == free_guesses
