"""Crash scenarios for credits that do not match an order exactly."""

from typing import Any

from tests.crash.crash_sites import Begin, Site
from tests.workflow_support.cards import line as report_line
from tests.workflow_support.cards import parts_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh, now, order_data

_TWO = ("--why", "the payer wrote", "--operator", "ada", "--second-operator", "grace")


def an_unmatched_credit_is_returned(site: Site, begin: Begin) -> None:
    """The credit is returned to its payer exactly once, although the bank settles late."""
    unmatched = order_data(splits={fresh("s"): 10_000})
    site.bank.behaves("late", f"return {unmatched['bank_reference']}")
    site.start()
    [line] = _credited(site, unmatched, 10_000)
    site.wait_for_empty_outbox()
    site.kill()
    begin()
    _decide(site, "return", "sim", line)
    _wait_for_returns(site, [line])
    site.wait_until_idle()
    _assert_returned_once(site, [line])


def an_order_that_two_credits_pay_is_refunded(site: Site, begin: Begin) -> None:
    """Each credit is returned by its own transfer, and the refund is settled when both are."""
    shop = site.shop
    seller = fresh("s")
    order = order_data(splits={seller: 10_000})
    site.start()
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    lines = _credited(site, order, 6_000, 4_000)
    _decide(site, "combine", "sim", *lines, "--shop", shop.id, "--order", order["order_id"])
    shop.wait_for_event("order.funded", order_id=order["order_id"])
    site.wait_for_empty_outbox()
    site.kill()
    begin()
    refund = {
        "refund_id": fresh("r"),
        "order_id": order["order_id"],
        "refunds": [{"seller_id": seller, "amount": 10_000}],
    }
    shop.send_event("refund.requested", refund)
    shop.wait_for_event("refund.settled", refund_id=refund["refund_id"])
    site.wait_until_idle()
    assert site.balance(seller) == {}
    _assert_returned_once(site, lines)


def a_second_reference_funds_an_order(site: Site, begin: Begin) -> None:
    shop = site.shop
    order = order_data(splits={fresh("s"): 10_000})
    begin()
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    others = [order["bank_reference"].upper()]
    site.send_bank_events("bank.credited", order, bank_reference=fresh("INVOICE"), other_references=others)
    shop.wait_for_event("order.funded", order_id=order["order_id"])
    site.wait_until_idle()
    funded = (
        "SELECT sum(c.amount_minor) FROM bank_credits c JOIN payments p USING (payment_id)"
        " WHERE p.order_id = :order_id"
    )
    assert site.value(funded, **order) == 10_000


def the_shop_bears_a_small_shortage(site: Site, begin: Begin) -> None:
    """A shortage within the shop's tolerance is accepted automatically, and booked once."""
    shop = site.shop
    seller = fresh("s")
    order = order_data(splits={seller: 10_000})
    site.run("shop", "update", shop.id, "--tolerance", "5", "--currency", "CNY", "--operator", "ada")
    begin()
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    site.credits(order | {"amount": 9_998})
    funded = shop.wait_for_event("order.funded", order_id=order["order_id"])
    assert funded.data["credited"] == 9_998
    site.wait_until_idle()
    borne = site.value("SELECT short_minor FROM payments WHERE order_id = :o", o=order["order_id"])
    assert borne == 2


def standing_rules_return_a_surplus_and_cancel_an_order(site: Site, begin: Begin) -> None:
    """In a currency of their own, so that the rules leave other scenarios' orders alone."""
    shop = site.shop
    overpaid, unpaid = (
        order_data(splits={fresh("s"): amount}) | {"currency": "CHF"} for amount in (10_000, 7_000)
    )
    rules = ("--accept-overpayments", "--return-after-days=1", "--unpaid-days=1")
    site.run("shop", "update", shop.id, *rules, "--return-limit=100.00 CHF", "--operator", "ada")
    begin()
    lines = _credited(site, overpaid, 10_500)
    shop.send_event("order.paid", overpaid)
    shop.send_event("order.paid", unpaid)
    shop.wait_for_event("order.held", order_id=unpaid["order_id"])
    past = "SELECT clock_timestamp() > received_at + interval '2 s' FROM payments WHERE order_id = :order_id"
    wait_until(lambda: site.value(past, **unpaid), what="the order is overdue")
    day = now()[:10]
    totals = dict.fromkeys(("opening", "closing", "credits", "debits", "entries"), 0)
    statement = {"account": "CH-1", "statement_id": fresh("st"), "from": day, "to": day, "currency": "CHF"}
    site.send_bank_event("bank.statement_closed", statement | totals)
    assert shop.wait_for_event("order.closed", order_id=unpaid["order_id"]).data["expired"]
    _wait_for_returns(site, lines)
    site.wait_until_idle()
    _assert_returned_once(site, lines)
    off = ("--no-accept-overpayments", "--return-after-days=0", "--unpaid-days=0")
    site.run("shop", "update", shop.id, *off, "--operator", "ada")


def a_providers_settlement_funds_an_order(site: Site, begin: Begin) -> None:
    """One order arrives before the settlement and one after it; each is funded and charged its fee once."""
    shop = site.shop
    provider = fresh("psp")
    settlement_id = fresh("po")
    early, late = (
        order_data(splits={fresh("s"): 10_000}) | {"provider": provider, "provider_reference": fresh("pi")}
        for _ in range(2)
    )
    fees = "SELECT coalesce(sum(amount_minor), 0) FROM postings WHERE kind = 'provider_fee'"
    fees_before = site.value(fees)

    def lines() -> list[Any]:
        return site.rows(
            "SELECT state, is_suspended, is_fee_open, bookings FROM settlement_lines"
            " WHERE provider = :name ORDER BY fee_minor",
            name=provider,
        )

    site.run("provider", "add", provider, "--shop", shop.id, "--format", "generic", "--operator", "ada")
    begin()
    shop.send_event("order.paid", early)
    shop.wait_for_event("order.held", order_id=early["order_id"])
    report = [report_line("payment", early, fee=2), report_line("payment", late, fee=3)]
    for part in parts_of(provider, settlement_id, report):
        site.send_bank_event("provider.settled", part)
    site.credits(early | {"amount": 19_995, "bank_reference": settlement_id})
    shop.wait_for_event("order.funded", order_id=early["order_id"])
    wait_until(lambda: lines()[1].is_suspended, what="the second line is in suspense", log=site.read_log)
    shop.send_event("order.paid", late)
    shop.wait_for_event("order.funded", order_id=late["order_id"])
    site.wait_until_idle()
    # Leaving suspense is a booking too.
    assert lines() == [("applied", False, False, 1), ("applied", False, False, 2)]
    assert site.value(fees) - fees_before == 5


def _credited(site: Site, order: dict[str, Any], *amounts: int) -> list[str]:
    """Have the bank credit an order's reference; return the statement entries once they are booked."""
    lines = [fresh("line") for _ in amounts]
    for line, amount in zip(lines, amounts, strict=True):
        site.send_bank_events("bank.credited", order | {"amount": amount}, statement_line=line)
    wait_until(
        lambda: (
            site.value(
                "SELECT count(*) FROM bank_credits WHERE statement_line = ANY(CAST(:lines AS text[]))",
                lines=lines,
            )
            == len(lines)
        ),
        what="the credits have come",
        log=site.read_log,
    )
    return lines


def _decide(site: Site, *arguments: str) -> None:
    site.run("suspense", *arguments, *_TWO)


def _returns(site: Site, lines: list[str]) -> list[Any]:
    return site.rows(
        """
        SELECT r.end_to_end_id, r.state FROM credit_returns AS r JOIN bank_credits AS c USING (credit_id)
        WHERE c.statement_line = ANY(CAST(:lines AS text[]))
        """,
        lines=lines,
    )


def _wait_for_returns(site: Site, lines: list[str]) -> None:
    wait_until(
        lambda: [row.state for row in _returns(site, lines)] == ["settled"] * len(lines),
        what="the credits are back",
        log=site.read_log,
    )


def _assert_returned_once(site: Site, lines: list[str]) -> None:
    returns = _returns(site, lines)
    assert [row.state for row in returns] == ["settled"] * len(lines)
    for row in returns:
        assert site.bank.journal(row.end_to_end_id, "transfer_accepted") == 1
