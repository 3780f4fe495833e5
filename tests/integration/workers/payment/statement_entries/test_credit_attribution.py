"""A credit is attributed to one shop: by account, by reference, or to the shop that has neither."""

from typing import Any

import pytest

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


def funded(harness: Harness, shop: str, order: dict[str, Any]) -> bool:
    return bool(
        harness.value(
            "SELECT funded_at IS NOT NULL FROM payments WHERE (shop_id, order_id) = (:shop, :order)",
            shop=shop,
            order=order["order_id"],
        )
    )


def a_prefix() -> str:
    return fresh("p").replace("-", "")[-10:].upper() + "/"


def test_order_with_another_shops_reference_is_rejected(harness: Harness) -> None:
    """
    Shop B tries to capture a payment meant for shop A by sending an order with A's reference before
    A does.
    """
    prefix = a_prefix()
    a = harness.a_shop(prefix=prefix)
    b = harness.a_shop()
    order = order_data(bank_reference=f"{prefix}1999", splits={"s-1": 1_999})
    [refused] = harness.send_orders(order_paid(b, order | {"order_id": fresh("stolen")}))
    assert (refused.type, refused.data["reason"]) == ("order.rejected", "invalid_data")
    assert refused.data["detail"].startswith("bank_reference: ")
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    emitted = harness.send_orders(order_paid(a, order))
    assert sorted(event.type for event in emitted) == ["order.funded", "order.held"]
    assert funded(harness, a, order)


def test_credit_with_one_shops_prefix_does_not_fund_another_shops_order(
    harness: Harness,
) -> None:
    prefix = a_prefix()
    b = harness.a_shop()
    order = order_data(bank_reference=f"{prefix}7")
    harness.send_orders(order_paid(b, order))
    a = harness.a_shop(prefix=prefix)
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    assert not funded(harness, b, order), "it was there first, and it is not its money"
    own = order | {"order_id": fresh("o")}
    harness.send_orders(order_paid(a, own))
    assert funded(harness, a, own)


def test_collection_account_takes_precedence_over_a_reference(harness: Harness) -> None:
    prefix = a_prefix()
    account = fresh("VIBAN")
    a = harness.a_shop(prefix=prefix)
    b = harness.a_shop(account=account)
    of_a = order_data(bank_reference=f"{prefix}1")
    of_b = order_data()
    harness.send_orders(order_paid(a, of_a), order_paid(b, of_b))
    answers = harness.send_bank_events(
        bank_credited(credit_data(of_a, collection_account=account)),
        bank_credited(credit_data(of_b, collection_account=f" {account.lower()} ")),
        bank_credited(credit_data(of_b)),
    )
    assert [(emitted.type, emitted.shop) for emitted in answers] == [("order.funded", b)]
    assert not funded(harness, a, of_a), "it came on B's account"


def test_statement_account_identifies_the_shop_without_a_collection_account(harness: Harness) -> None:
    account = fresh("ACC")
    shop = harness.a_shop(account=account)
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, account=account)))
    assert funded(harness, shop, order)


def test_account_identifies_a_shop_only_at_its_own_bank(harness: Harness) -> None:
    account = fresh("ACC")
    prefix = a_prefix()
    shop = harness.a_shop(account=account, prefix=prefix)
    order = order_data(bank_reference=f"{prefix}1")
    harness.send_orders(order_paid(shop, order))
    elsewhere = credit_data(order, account=account)
    assert harness.send_bank_events(bank_credited(elsewhere, bank="other")) == []
    assert not funded(harness, shop, order)
    harness.send_bank_events(bank_credited(credit_data(order, account=account)))
    assert funded(harness, shop, order)


@pytest.mark.parametrize("quoted", ["{} 0 0 1", "{}001", "rf18{}001", "RF18 {} 001"])
def test_references_are_compared_without_blanks_and_case(harness: Harness, quoted: str) -> None:
    prefix = a_prefix()
    shop = harness.a_shop(prefix=prefix)
    reference = quoted.format(prefix.lower())
    order = order_data(bank_reference=quoted.format(prefix))
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, bank_reference=reference)))
    assert funded(harness, shop, order)


def test_reference_differing_only_in_blanks_or_case_is_a_duplicate(harness: Harness) -> None:
    shop = harness.a_shop()
    reference = fresh("Ref x")
    harness.send_orders(order_paid(shop, order_data(bank_reference=reference)))
    [emitted] = harness.send_orders(
        order_paid(shop, order_data(bank_reference=reference.upper().replace(" ", "")))
    )
    assert (emitted.type, emitted.data["reason"]) == ("order.rejected", "invalid_data")


@pytest.mark.parametrize("reference", ["X1", "   "])
def test_order_without_its_shops_prefix_is_rejected_and_can_be_corrected(
    harness: Harness, reference: str
) -> None:
    prefix = a_prefix()
    shop = harness.a_shop(prefix=prefix)
    order = order_data(bank_reference=reference)
    event = order_paid(shop, order)
    [refused] = harness.send_orders(event)
    assert (refused.type, refused.data["reason"]) == ("order.rejected", "invalid_data")
    assert "bank_reference" in refused.data["detail"]
    [again] = harness.send_orders(event)
    assert again.event_id == refused.event_id
    corrected = order | {"bank_reference": f"{prefix}1"}
    assert [emitted.type for emitted in harness.send_orders(order_paid(shop, corrected))] == ["order.held"]


def test_order_accepted_before_its_shop_got_a_prefix_remains_valid(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    [held] = harness.send_orders(order_paid(shop, order))
    give_prefix(harness, shop, a_prefix())
    [first, *_] = harness.send_orders(order_paid(shop, order))
    assert first.event_id == held.event_id
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert funded(harness, shop, order), "what is left is still its money"


def give_prefix(harness: Harness, shop: str, prefix: str, *, grace: str = "0 days") -> None:
    harness.execute(
        "INSERT INTO reference_prefixes (prefix, shop_id) VALUES (:prefix, :shop)", prefix=prefix, shop=shop
    )
    harness.execute(
        "UPDATE shops SET identified_since = clock_timestamp(),"
        " grace_until = clock_timestamp() + CAST(:grace AS interval) WHERE shop_id = :shop",
        grace=grace,
        shop=shop,
    )


def test_orders_without_the_prefix_are_accepted_during_the_grace_period(harness: Harness) -> None:
    shop = harness.a_shop()
    give_prefix(harness, shop, a_prefix(), grace="30 days")
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert funded(harness, shop, order)


def test_credit_naming_no_collection_account_does_not_fund_a_shop_with_one(harness: Harness) -> None:
    shop = harness.a_shop(account=fresh("ACC"))
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    assert not funded(harness, shop, order)


def test_retired_prefix_stays_reserved_for_its_shop(harness: Harness) -> None:
    prefix = a_prefix()
    a = harness.a_shop(prefix=prefix)
    b = harness.a_shop()
    harness.execute("UPDATE reference_prefixes SET ended_at = clock_timestamp() WHERE prefix = :p", p=prefix)
    [refused] = harness.send_orders(order_paid(b, order_data(bank_reference=f"{prefix}1")))
    assert refused.type == "order.rejected"
    order = order_data(bank_reference=f"{prefix}2")
    harness.send_orders(order_paid(a, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert funded(harness, a, order)


def test_overdue_scan_attributes_a_credit_whose_shop_became_known_later(harness: Harness) -> None:
    """
    Two shops without a reference prefix have orders with the same bank reference, so the credit is
    ambiguous. It is attributed once one shop registers the matching prefix.
    """
    a = harness.a_shop()
    b = harness.a_shop()
    prefix = a_prefix()
    order = order_data(bank_reference=f"{prefix}1")
    harness.send_orders(*[order_paid(shop, order) for shop in (a, b)])
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    give_prefix(harness, a, prefix)
    harness.execute(
        "UPDATE bank_credits SET received_at = received_at - interval '1 hour' WHERE bank_reference = :r",
        r=order["bank_reference"],
    )
    assert (
        sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _queue: 0)["matchable_credits"] == 1
    )
    harness.run()
    assert funded(harness, a, order) is True
    assert funded(harness, b, order) is False


# --- what the bank takes back ---------------------------------------------------------------------


def two_funded(harness: Harness, **credit: Any) -> tuple[list[str], dict[str, Any], list[str]]:
    """Fund two shops without prefixes under one reference; return them, the order and the entries."""
    shops = [harness.a_shop(), harness.a_shop()]
    order = order_data()
    for shop in shops:
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(bank_credited(credit_data(order, **credit)))
    by_shop = {
        row.shop_id: row.statement_line
        for row in harness.execute(
            "SELECT p.shop_id, c.statement_line FROM payments AS p JOIN bank_credits AS c USING (payment_id)"
            " WHERE p.order_id = :order",
            order=order["order_id"],
        )
    }
    return shops, order, [by_shop[shop] for shop in shops]


def test_debit_naming_a_credit_reverses_that_credit(harness: Harness) -> None:
    shops, order, lines = two_funded(harness)
    harness.send_bank_events(bank_debited(debit_data(order, takes_back=lines[1])))
    assert [funded(harness, shop, order) for shop in shops] == [True, False]


def test_debit_matching_two_buyers_credits_reverses_neither(harness: Harness) -> None:
    shops, order, lines = two_funded(harness)
    before = balance(harness.engine, "_house").get("suspense", 0)
    debit = debit_data(order)
    harness.send_bank_events(bank_debited(debit))
    assert [funded(harness, shop, order) for shop in shops] == [True, True]
    assert balance(harness.engine, "_house").get("suspense", 0) == before - 10_000, "suspense owes it"
    harness.send_bank_events(bank_debited(debit | {"takes_back": lines[0]}))
    assert [funded(harness, shop, order) for shop in shops] == [False, True], "told later, it is named"
    assert balance(harness.engine, "_house").get("suspense", 0) == before


def test_a_debit_waits_for_the_credit_that_it_names(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    credit = credit_data(order)
    harness.send_bank_events(
        bank_debited(debit_data(order, bank_reference="", takes_back=credit["statement_line"]))
    )
    assert harness.send_bank_events(bank_credited(credit)) == []
    assert not funded(harness, shop, order)
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert funded(harness, shop, order)


def test_debit_does_not_reverse_a_credit_on_another_account(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, account="A 1")))
    harness.send_bank_events(bank_debited(debit_data(order, account="B1")))
    assert funded(harness, shop, order)
    harness.send_bank_events(bank_debited(debit_data(order, account="a1")))
    assert not funded(harness, shop, order)


# --- an entry reported twice ----------------------------------------------------------------------


def stored_details(harness: Harness, line: str) -> Any:
    [row] = harness.execute(
        "SELECT account, collection_account, text, value_date, kind FROM bank_credits"
        " WHERE statement_line = :line",
        line=line,
    )
    return row


@pytest.mark.parametrize("same_event", [True, False], ids=["by the same event", "by another event"])
def test_credit_resent_with_its_missing_details_funds_its_order(
    harness: Harness,
    same_event: bool,  # noqa: FBT001
) -> None:
    account = fresh("VIBAN")
    shop = harness.a_shop(account=account)
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    credit = credit_data(order)
    first = bank_credited(credit)
    assert harness.send_bank_events(first) == []
    more = credit | {"collection_account": account, "text": "two\nlines", "value_date": "2026-11-23"}
    emitted = harness.send_bank_events(
        bank_credited(more, event_id=first.envelope.id if same_event else None)
    )
    assert [event.type for event in emitted] == ["order.funded"]
    row = stored_details(harness, credit["statement_line"])
    assert row.collection_account == account
    assert row.text == "two\nlines"
    assert str(row.value_date) == "2026-11-23"


def test_resent_statement_entry_overwrites_no_stored_detail_and_is_not_booked_again(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    credit = credit_data(order, account="A1")
    harness.send_bank_events(bank_credited(credit))
    other = credit | {"account": "B2", "booked_at": "2026-11-24T08:00:00Z", "kind": "interest"}
    assert harness.send_bank_events(bank_credited(other)) == []
    row = stored_details(harness, credit["statement_line"])
    assert (row.account, row.kind) == ("A1", "interest")
    assert balance(harness.engine, shop)["bank_cash"] == -10_000
    refused = harness.execute(
        "SELECT 1 FROM recorded_messages WHERE convert_from(body, 'UTF8') LIKE :line",
        line=f"%{credit['statement_line']}%",
    )
    assert list(refused) == []


@pytest.mark.parametrize("reference", ["", "x" * 140, "Ünïcode 包裹", "two\nlines", "a\x00b"])
def test_credit_is_stored_whatever_its_reference_contains(harness: Harness, reference: str) -> None:
    line = fresh("line")
    credit = credit_data(order_data(), bank_reference=reference, statement_line=line)
    assert harness.send_bank_events(bank_credited(credit)) == []
    kept = harness.value("SELECT bank_reference FROM bank_credits WHERE statement_line = :line", line=line)
    assert kept == reference.replace("\x00", "�")


@pytest.mark.parametrize("kind", ["transfer_return", "own_transfer", "interest", "other"])
def test_only_a_buyers_payment_confirms_an_order(harness: Harness, kind: str) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    assert harness.send_bank_events(bank_credited(credit_data(order, kind=kind))) == []
    assert not funded(harness, shop, order)
