"""`bank.debited`: matching a debit to its credit, in either arrival order."""

import pytest

from accounting.audit.run import run_audit
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    held_order,
    hold_that_is,
    is_funded,
    released_now,
    types,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from workers.relay.reconciler import sweep

HOUSE = "_house"


def house_suspense(harness: Harness) -> int:
    return balance(harness.engine, HOUSE).get("suspense", 0)


def refusals(harness: Harness, line: str) -> list[str]:
    return [
        row.reason
        for row in harness.execute(
            "SELECT reason FROM recorded_messages WHERE position(CAST(:line AS bytea) IN body) > 0",
            line=line.encode(),
        )
    ]


def test_bank_can_reverse_only_its_own_credits(harness: Harness) -> None:
    """
    A debit from another bank leaves the order funded, and is matched only with a later credit from
    that other bank.
    """
    shop = harness.a_shop()
    order = held_order(harness, shop)
    harness.send_bank_events(bank_debited(debit_data(order), bank="other-bank"))
    assert is_funded(harness, order)
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    assert "match_credits" not in {row.command for row in harness.commands}
    harness.run()
    # The other bank's late credit cancels its debit, and the order's own credit remains.
    harness.send_bank_events(bank_credited(credit_data(order), bank="other-bank"))
    assert is_funded(harness, order)
    assert types(released_now(harness, shop, order)) == ["hold.released"]
    assert (
        harness.value("SELECT count(*) FROM bank_debits WHERE bank_id = 'other-bank' AND credit_id IS NULL")
        == 0
    )


def test_reversed_unmatched_credit_is_removed_from_suspense(harness: Harness) -> None:
    order = order_data()
    before = house_suspense(harness)
    harness.send_bank_events(bank_credited(credit_data(order)))
    charged_back(harness, order)
    assert house_suspense(harness) == before
    shop = harness.a_shop()
    assert types(harness.send_orders(order_paid(shop, order))) == ["order.held"]
    assert not is_funded(harness, order)


def test_debit_arriving_before_its_credit_cancels_that_credit(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    before = house_suspense(harness)
    charged_back(harness, order)
    assert house_suspense(harness) == before - 10_000
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    assert house_suspense(harness) == before
    assert not is_funded(harness, order)
    assert types(credited_again(harness, order)) == ["order.funded"]


@pytest.mark.parametrize("comes_again", [True, False])
def test_audit_flags_release_after_chargeback_only_if_no_new_credit_followed(
    harness: Harness, *, comes_again: bool
) -> None:
    """
    The audit must not rely on timestamps to order the chargeback and the new credit, because the
    clock may have been set back between them.
    """
    shop = harness.a_shop()
    order = held_order(harness, shop)
    if comes_again:
        charged_back(harness, order)
        credited_again(harness, order)
        harness.execute("ALTER TABLE postings DISABLE TRIGGER postings_insert_only")
        harness.execute(
            "UPDATE postings SET booked_at = (SELECT min(booked_at) FROM postings WHERE shop_id = :s)"
            " WHERE shop_id = :s AND kind IN ('payment_funded', 'payment_unfunded')",
            s=shop,
        )
        harness.execute("ALTER TABLE postings ENABLE TRIGGER postings_insert_only")
    released_now(harness, shop, order)
    if not comes_again:
        charged_back(harness, order)
    # An hour later than it was, which is what a release after a charge-back would look like.
    harness.execute(
        "UPDATE holds SET released_at = released_at + interval '1 hour' WHERE shop_id = :s", s=shop
    )
    with harness.engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        [finding] = [
            found for found in run_audit(connection) if found.check.name == "no_release_after_charge_back"
        ]
    hold_id = str(harness.value("SELECT hold_id FROM holds WHERE shop_id = :s", s=shop))
    assert (hold_id in finding.examples) is not comes_again
    harness.execute(
        "UPDATE holds SET released_at = released_at - interval '1 hour' WHERE shop_id = :s", s=shop
    )


def test_a_debit_and_its_credit_in_one_batch_cancel_out(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    before = house_suspense(harness)
    emitted = harness.send_bank_events(bank_debited(debit_data(order)), bank_credited(credit_data(order)))
    assert not is_funded(harness, order)
    assert house_suspense(harness) == before
    assert types(emitted) in ([], ["order.funded", "order.unfunded"])


def test_unmatched_debit_is_booked_to_suspense(harness: Harness) -> None:
    before = house_suspense(harness)
    charged_back(harness, order_data())
    assert house_suspense(harness) == before - 10_000


@pytest.mark.parametrize("change", [{"amount": 9_999}, {"currency": "EUR"}, {"bank_reference": "ELSE"}])
def test_debit_with_another_amount_currency_or_reference_leaves_the_order_funded(
    harness: Harness, change: dict[str, object]
) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    charged_back(harness, order, **change)
    assert is_funded(harness, order)


def test_debit_reverses_a_duplicate_payment_and_leaves_the_order_funded(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    before = house_suspense(harness)
    harness.send_bank_events(bank_credited(credit_data(order)))
    charged_back(harness, order)
    assert is_funded(harness, order)
    assert house_suspense(harness) == before


def test_duplicate_debit_changes_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, "released")
    debit = debit_data(order)
    event = bank_debited(debit)
    harness.send_bank_events(event)
    credited_again(harness, order)
    harness.send_bank_events(event)
    harness.send_bank_events(bank_debited(debit), bank_debited(debit))
    assert is_funded(harness, order)
    assert balance(harness.engine, shop, SELLER)["available"] == 10_000


def test_known_debit_id_with_other_content_is_recorded_as_a_conflict(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    other = held_order(harness, shop)
    line = fresh("line")
    charged_back(harness, order, statement_line=line)
    charged_back(harness, other, statement_line=line)
    assert is_funded(harness, other)
    assert refusals(harness, line) == ["conflicting_duplicate"]


def test_debit_that_raced_its_credit_is_settled_by_the_overdue_scan(harness: Harness) -> None:
    """
    The debit and the credit commit without seeing each other, so the order is funded and the debit
    stays unmatched until the scan.
    """
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    charged_back(harness, order)
    before = house_suspense(harness)
    debit = harness.value(
        "SELECT debit_id FROM bank_debits WHERE bank_reference = :r", r=order["bank_reference"]
    )
    # Hidden while the credit comes, as an uncommitted row is.
    harness.execute("UPDATE bank_debits SET bank_reference = 'HIDDEN' WHERE debit_id = :id", id=debit)
    assert types(credited_again(harness, order)) == ["order.funded"]
    harness.execute(
        "UPDATE bank_debits SET bank_reference = :r, received_at = received_at - interval '1 hour'"
        " WHERE debit_id = :id",
        r=order["bank_reference"],
        id=debit,
    )
    assert sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _: 0)["matchable_credits"] == 1
    harness.run()
    assert not is_funded(harness, order)
    assert house_suspense(harness) == before + 10_000
