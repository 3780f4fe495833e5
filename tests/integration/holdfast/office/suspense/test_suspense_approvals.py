"""The `approvals` process previews and executes the commands for suspense and for lost transfers."""

from tests.integration.command_support.lost_transfers import lost_payout
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
)


def approved(back_office, *arguments):
    """Propose a command, check that its preview booked nothing, approve it, and return its result."""
    before = back_office.ada("actions", "list", "--json").json
    proposal = back_office.ada(*arguments, "--why", "the bank's letter", "--json").json
    assert proposal["state"] == "proposed"
    assert back_office.ada("actions", "list", "--json").json == before
    done = back_office.ben("proposal", "approve", str(proposal["proposal"]), "--json")
    assert (done.exit_code, done.err) == (0, "")
    assert done.json["again"] is False
    return done.json


def test_suspense_and_recovery_commands_execute_through_the_approvals_process(bank, back_office, harness):
    shop = harness.a_shop()

    def unmatched(*amounts):
        order = order_data(splits={"s-1": sum(amounts)})
        credits_ = [credit_data(order, amount=amount, bank_reference=fresh("typo")) for amount in amounts]
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(*map(bank_credited, credits_))
        return (
            "sim",
            *(credit["statement_line"] for credit in credits_),
            "--shop",
            shop,
            "--order",
            order["order_id"],
        )

    assert (
        back_office.ada("suspense", "assign", *unmatched(500), "--why", "typo", "--json").json["amount"]
        == 500
    )
    large = unmatched(900_000)
    assert approved(back_office, "suspense", "assign", *large)["amount"] == 900_000
    assert back_office.ada("suspense", "assign", *large, "--why", "again", "--json").json["again"] is True
    assert approved(back_office, "suspense", "combine", *unmatched(300, 200))["credits"] == 2

    debit = debit_data(order_data(), statement_line=fresh("debit"))
    harness.send_bank_events(bank_debited(debit))
    entry = ("sim", debit["statement_line"])
    assert approved(back_office, "suspense", "debit", *entry, "--no-reversal")["takes_back"] is None
    assert approved(back_office, "book", "difference", *entry)["as"] == "difference"

    seller = harness.a_seller(harness.platform(shop), available=1_000)
    lost_payout(bank, shop, "w-1", 900_000)
    destination = harness.value("SELECT destination_id FROM destinations WHERE shop_id = :shop", shop=shop)
    lost = ("--shop", shop, "--withdrawal", "w-1", "--seller", seller, "--destination", destination)
    assert approved(back_office, "recover", "import", "payout", *lost)["owed"] == 899_000


def test_approvals_role_may_split_repay_and_reverse_suspense_credits(back_office, harness):
    shop = harness.a_shop()
    orders = [order_data(splits={"s-1": amount}) for amount in (300, 200)]
    harness.send_orders(*(order_paid(shop, order) for order in orders))
    both, repayment = (credit_data(order_data(), amount=amount) for amount in (500, 450))
    harness.send_bank_events(bank_credited(both), bank_credited(repayment))
    named = [f"--order={order['order_id']}" for order in orders]
    split = approved(back_office, "suspense", "split", "sim", both["statement_line"], "--shop", shop, *named)
    assert [part["amount"] for part in split["parts"]] == [300, 200]

    harness.released_order(shop, splits={"s-2": 100})
    seller = ("--shop", shop, "--seller", "s-2")
    assert (
        back_office.ada("clawback", "add", *seller, "--amount", "5.00 CNY", "--why", "fraud").exit_code == 0
    )
    assert (
        approved(back_office, "suspense", "repay", "sim", repayment["statement_line"], *seller)["rest"] == 50
    )
    debit = debit_data(repayment)
    harness.send_bank_events(bank_debited(debit))
    reverses = ("--reverses", repayment["statement_line"])
    approved(back_office, "suspense", "debit", "sim", debit["statement_line"], *reverses)
    assert harness.value("SELECT owed_minor FROM receivables WHERE shop_id = :shop", shop=shop) == 400
