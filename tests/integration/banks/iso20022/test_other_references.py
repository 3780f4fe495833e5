"""A reference in any field funds its order if it matches only that order. Earlier files keep their lines."""

from itertools import count

import pytest

from accounting.audit.invariants.signed_content import CHECKS
from tests.integration.banks.iso20022.earlier_releases import list_of, read_as_release
from tests.workflow_support.cards import audit_findings
from tests.workflow_support.events import an_event, bank_credited, fresh
from tests.workflow_support.iso_connector import publish
from tests.workflow_support.shops import HandlerShop
from tests.workflow_support.statement_files import block, camt053, camt054, entry, mt940, statement, tag, tx
from tests.workflow_support.typed_references import rf
from workers.relay.reconciler import sweep

CREDITOR = "RmtInf/Strd/CdtrRefInf/Ref"
RF = "RF95Q812100005"
NUMBERS = count(1_000_000_000)


def new_reference(prefix="Q"):
    # Not random: a beginning of the reference could then be valid by chance, and so be a second reading.
    return rf(f"{prefix}{next(NUMBERS)}")


@pytest.fixture
def shop(harness):
    return HandlerShop(harness, currency="EUR")


@pytest.fixture
def pay(bank, harness):
    balances = [0]

    def pay(*details):
        balances.append(balances[-1] + 100 * len(details))
        entries = [entry("100.00", detail, reference=fresh("R")) for detail in details]
        bank.send(statement(f"{balances[-2]}", f"{balances[-1]}", *entries, id_=fresh("S")))
        credits_ = [event.data for event in publish(bank) if "amount" in event.data]
        harness.send_bank_events(*map(bank_credited, credits_))
        harness.fire_timers("match_credits")

    return pay


def test_reference_in_any_field_or_spelling_funds_its_order_once(shop, pay):
    references = [*(new_reference() for _ in range(4)), RF, "ACME-100777"]
    orders = [shop.order(bank_reference=reference) for reference in references]
    details = [
        tx(text="VIREMENT", e2e=references[0]),
        tx(more=tag(CREDITOR, new_reference()) + tag("RmtInf/Strd/AddtlRmtInf", references[1])),
        tx(payer="", more=tag("Refs/PmtInfId", references[2])),
        tx(more=tag(CREDITOR, new_reference()) + tag(CREDITOR, references[3])),
        tx(more=tag(CREDITOR, "RF9500000000000Q812100005")),
        tx(text="thanks", more=tag("Refs/PmtInfId", "acme-100777")),
    ]
    pay(*details, *details)
    assert shop.credited(*orders) == [10_000] * 6
    assert shop.balances()["bank_cash"] == -60_000
    assert audit_findings(shop.harness.engine) == {}
    [signed] = [check for check in CHECKS if check.name == "rows_say_what_was_signed"]
    with shop.harness.engine.connect() as connection:
        connection.exec_driver_sql(
            f"UPDATE bank_credits SET other_references = 'A' WHERE other_references = '{references[0]}'"
        )
        forged = connection.exec_driver_sql(f"SELECT count(*) FROM ({signed.statement}) AS c WHERE broken")
        assert forged.scalar() == 2


@pytest.mark.parametrize(
    ("references", "text"),
    [(("RF10ACME1008", "RF10ACME10082"), "RF10ACME1008 2 chairs"), (("RF340042", "RF3442"), "RF3400000042")],
)
def test_credit_matching_two_orders_funds_neither_even_if_one_is_paid(shop, pay, references, text):
    orders = [shop.order(bank_reference=reference) for reference in references]
    pay(tx(text=text))
    assert shop.credited(*orders) == [0, 0]
    for _ in range(2):
        pay(tx(text=references[0], e2e=references[1]), tx(text=text))
        assert shop.credited(*orders) == [10_000, 0]


def test_secondary_reference_funds_no_order_if_the_credits_other_details_differ(shop, harness):
    """
    Each credit has one mismatch: a different amount, another shop's collection account, a kind
    other than a buyer's payment, or a main reference that quotes another order.
    """
    account = fresh("account")
    harness.a_shop(account=account)
    order = shop.order(bank_reference=new_reference())
    quoted = shop.order()
    others = {"other_references": [order["bank_reference"]]}
    shop.entry(9_999, "thanks", **others)
    shop.entry(10_000, "thanks", collection_account=account, **others)
    shop.entry(10_000, "thanks", kind="other", **others)
    shop.entry(10_000, f"for {quoted['bank_reference']}", **others)
    assert shop.credited(order, quoted) == [0, 0]


def test_order_arriving_after_its_credit_is_funded_despite_a_cancellation_request(harness, pay):
    shop = HandlerShop(harness, currency="EUR", prefix="LATE")
    reference = new_reference("LATE")
    pay(tx(text="VIREMENT", e2e=reference))
    order = shop.order(bank_reference=reference)
    cancelled = an_event(f"/shops/{shop.id}", "order.cancelled", {"order_id": order["order_id"]})
    harness.send_buyer_requests(cancelled)
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
    harness.run()
    assert shop.credited(order) == [10_000]


def test_credit_quoting_two_orders_funds_neither_even_if_one_is_still_queued(shop, harness, pay):
    first = new_reference()
    second = new_reference()
    orders = [shop.order(bank_reference=first)]
    with harness.backlog("payment.intake"):
        pay(tx(text=f"{first} or {second}"))
        orders.append(shop.order(bank_reference=second))
    harness.relay()
    assert shop.credited(*orders) == [0, 0]


def test_only_a_credit_booked_by_the_payment_deadline_funds_its_order(shop, harness):
    harness.execute("UPDATE shops SET unpaid_days = 3 WHERE shop_id = :shop", shop=shop.id)
    timely, late = (shop.order(bank_reference=new_reference()) for _ in range(2))
    shop.entry(10_000, other_references=[timely["bank_reference"]])
    shop.entry(10_000, other_references=[late["bank_reference"]], booked_at="2099-01-01T00:00:00Z")
    assert shop.credited(timely, late) == [10_000, 0]


def test_a_notification_does_not_reverse_the_credit_that_it_repeats(bank):
    bank.send(
        statement("0", "25", entry("25.00", tx(payer="", more=tag("Refs/PmtInfId", RF)), reference="R"))
    )
    bank.send(camt054(entry("25.00", tx("25.00", RF), reference="R")))
    assert [line["other_references"] for line in bank.emitted()] == [[RF]]


def test_mt940_customer_reference_is_published_as_a_possible_order_reference(bank):
    bank.configure('book_by = "mt940"')
    bank.send(mt940("0", "25", f":61:2612181218C25,00NTRF{RF}", ":86:VIREMENT"))
    assert [line["other_references"] for line in bank.emitted()] == [[RF]]


def with_bai_codes(opening, closing, *entries, id_="S-1"):
    content = camt053(block(opening, closing, *entries, id_=id_, kinds=("010", "015")))
    for code in (b"010", b"015"):
        content = content.replace(b"<Cd>%s</Cd>" % code, b"<Prtry>%s</Prtry>" % code)
    return content


@pytest.mark.parametrize("is_restored_at_once", [False, True])
@pytest.mark.parametrize("release", ["0.5", "0.6"])
def test_files_read_by_earlier_versions_publish_the_same_entries_after_a_restore(
    bank, release, is_restored_at_once
):
    both = tx(text="two", more=tag(CREDITOR, RF) + tag(CREDITOR, "RF3442"))
    files = [
        with_bai_codes("0", "25", entry("25.00", both)),
        statement("25", "26", entry("1.00", both), id_="2"),
    ]
    read_as_release(bank, release, *files)
    assert {("other_references" in line, line["text"] == "two") for line in bank.emitted()} == {
        (False, release == "0.5")
    }
    if release == "0.6":
        # Release 0.6.0 wrote no list for its predecessor.
        list_of(bank, "0.5").unlink()
        bank.execute("UPDATE deployment SET disputes_direct_since = now() - interval '1 day'")
    bank.configure()
    if not is_restored_at_once:
        bank.send(with_bai_codes("26", "28", entry("2.00", both), id_="3"))
        assert bank.emitted()[-1]["other_references"] == ["RF3442", RF]
    before = bank.emitted(), bank.closed()
    assert sorted(before[1]) == [(2500, 2600), (2600, 2800)][: 2 - is_restored_at_once]
    bank.forget_everything()
    bank.configure()
    bank.reader.start()
    assert (bank.emitted(), bank.closed()) == before
    assert bank.send(files[0] + b"\n").startswith("0 lines booked")
