"""
A small marketplace whose trade, from November to February, has every kind of posting.

Each story is a generator: it acts, and yields the time at which it continues. Most corrections fall into a
later month than their sale, because that is where a report can go wrong. Amounts are euro cents, the
commission is 10 %, and holds are released after three days.
"""

import json
from contextlib import closing
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise

from pydantic import SecretStr

from accounting.actions.fields import InputFile, RawFile
from accounting.journal.postings import roll_up_postings
from holdfast.approvals.catalogue import all_commands
from holdfast.office.payouts.commands import LostPayout, adopt_payout
from tests.workflow_support.banks import NO_ANSWER, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    DESTINATION,
    credit_requested,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_cancelled,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import ENCRYPTION_KEY, Harness
from workers.payout.ids import payout_id_of

START = datetime(2025, 11, 3, 9, tzinfo=UTC)
NOVEMBER = datetime(2025, 11, 10, 9, tzinfo=UTC)
LATE_NOVEMBER = datetime(2025, 11, 20, 9, tzinfo=UTC)
DECEMBER = datetime(2025, 12, 8, 9, tzinfo=UTC)
LATE_DECEMBER = datetime(2025, 12, 18, 9, tzinfo=UTC)
# It is the new year in Berlin.
YEAR_END = datetime(2025, 12, 31, 23, 30, tzinfo=UTC)
JANUARY = datetime(2026, 1, 12, 9, tzinfo=UTC)
LATE_JANUARY = datetime(2026, 1, 22, 9, tzinfo=UTC)
# After the last closed month.
FEBRUARY = datetime(2026, 2, 9, 9, tzinfo=UTC)
# The first days of the closed months, and of the month after them.
MONTHS = (date(2025, 11, 1), date(2025, 12, 1), date(2026, 1, 1), date(2026, 2, 1))
CLIENTS = "DE02120300000000202051"
OPERATING = "DE02500105170137075030"


class Bank(ScriptedBank):
    """Gives `next_answer` once, and otherwise settles."""

    def __init__(self):
        super().__init__()
        self.next_answer = SETTLED
        self.to_debit = []

    def submit(self, instruction):
        answer, self.next_answer = self.next_answer, SETTLED
        self.submitted.append(instruction)
        self.to_debit += [instruction] if answer is SETTLED else []
        return answer


class Shop(CardShop):
    """A shop whose bank entries appear in the market's statements."""

    def __init__(self, market, **terms):
        self.market = market
        super().__init__(market.harness, currency="EUR", refund_days=120, **terms)

    def entry(self, amount, reference="", *, account=CLIENTS, day=None, **more):
        day = day or self.market.now.date() - self.market.delay
        statement_id = format(day, self.market.statement_format)
        self.market.entries.setdefault((account, statement_id), []).append(amount)
        dated = {"account": account, "statement_id": statement_id, "booked_at": f"{day}T08:00:00Z"}
        return super().entry(amount, reference, **dated, **more)

    def unpaid(self, **splits):
        """Send an order that is to be paid by transfer."""
        return self.order(splits=splits, provider=None, provider_reference=None)

    def order_data(self, amount=10_000, **changes):
        return {
            name: value for name, value in super().order_data(amount, **changes).items() if value is not None
        }

    def pay(self, order, amount=None, **more):
        return self.entry(amount or order["amount"], order["bank_reference"], **more)

    def paid(self, **splits):
        order = self.unpaid(**splits)
        return order | {"credit": self.pay(order)}

    def recall(self, order, amount=None):
        self.pay(order, -(amount or order["amount"]), takes_back=order["credit"])

    def charged(self, **splits):
        order = self.order(splits=splits)
        self.settle(line("payment", order, fee=150))
        return order

    def refund(self, order, **parts):
        request = refund_requested(self.id, order, parts, refund_id=(refund_id := fresh("r")))
        self.harness.send_buyer_requests(request)
        return refund_id

    def withdraw_money(self, seller, amount, **more):
        request = self.platform.withdraws(seller, amount, currency="EUR", **more)
        self.harness.seller_withdraws(request)

    def run(self, command, /, **fields):
        return self.market.run(command, shop=self.id, **fields)


class Market:
    """Its bank reports each entry at once, and closes a statement each month."""

    delay = timedelta(0)
    statement_format = "%Y-%m"

    def __init__(self, engine, clock):
        self.bank = Bank()
        self.clock = clock
        self.entries = {}
        self.harness = Harness(engine, bank=self.bank)
        self.go_to(START)
        self.harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
        opening = {"currency": "EUR", "opening": "0", "as_of": str(MONTHS[0] - timedelta(days=1))}
        self.run("bank account add", bank="sim", account=CLIENTS, purpose="clients", **opening)
        self.run("bank account add", bank="sim", account=OPERATING, purpose="own", **opening)
        self.run("bank account payouts", bank="sim", account=CLIENTS)
        self.transfers = Shop(self, fee_bps=1_000)
        self.cards = Shop(self, fee_bps=1_000)
        self.without_commission = Shop(self)
        limits = {"tolerance": "500", "refund_advance": "50000", "credit_limit": "50000"}
        for shop in (self.transfers, self.cards):
            shop.run("shop update", currency="EUR", **limits)
            shop.deposit(100_000)

    def go_to(self, moment):
        self.now = moment
        self.clock.run()
        self.clock.step((moment - datetime.now(UTC)) // timedelta(seconds=1))
        self.harness.fire_timers("release_hold")

    def run(self, command, /, *, by="ada", **fields):
        """Execute an operators' command."""
        built = all_commands()[command](why="ticket 1", **fields)
        result = execute(self.harness, built, operator=by, encryption_key=SecretStr(ENCRYPTION_KEY))
        self.harness.run()
        return result

    def debit(self, instruction):
        self.transfers.entry(
            -instruction.amount_minor, kind="transfer", end_to_end_id=instruction.end_to_end_id
        )

    def debit_transfers(self):
        while self.bank.to_debit:
            self.debit(self.bank.to_debit.pop(0))

    def send_back(self, *, less=0):
        """Return the last transfer, less banks' charges; return that statement entry."""
        self.debit_transfers()
        last = self.bank.submitted[-1]
        named = {"kind": "transfer_return", "end_to_end_id": last.end_to_end_id}
        return self.transfers.entry(last.amount_minor - less, **named)


def sales_and_payouts(market):
    shop = market.transfers
    shop.enrol("anna")
    yield NOVEMBER
    shop.paid(anna=60_000, bert=4_005)
    yield LATE_NOVEMBER
    shop.withdraw_money("anna", 10_000)
    market.bank.next_answer = REJECTED
    shop.withdraw_money("anna", 1_100)
    for number, borne_by in enumerate(("shop", "house"), start=2):
        shop.harness.send_seller_requests(shop.platform.enrols("anna", destination_id=f"d-{number}"))
        yield market.now + timedelta(days=9)
        shop.withdraw_money("anna", 5_000, destination_id=f"d-{number}")
        market.run("book difference", bank="sim", line=market.send_back(less=250), borne_by=borne_by)
    other = DESTINATION | {"iban": "GB33BUKB20201555555555"}
    shop.harness.send_seller_requests(shop.platform.enrols("anna", destination_id="new", destination=other))
    shop.withdraw_money("anna", 1_200, destination_id="new", withdrawal_id="w-rejected")
    shop.harness.send_seller_requests(shop.platform.removes_destination("anna", "new"))
    yield YEAR_END - timedelta(days=3, minutes=10)
    shop.paid(anna=7_000)
    yield YEAR_END
    late = shop.unpaid(bert=9_900)
    yield YEAR_END + timedelta(hours=6)
    shop.pay(late, day=YEAR_END.date())


def refunds(market):
    shop = market.transfers
    yield DECEMBER
    partly = shop.paid(bert=10_000)
    wholly = shop.paid(bert=2_000)
    disputed = shop.paid(bert=3_000, cleo=1_000)
    shop.refund(partly, bert=4_000)
    refund_id = shop.refund(wholly, bert=2_000)
    market.send_back()
    shop.harness.send_buyer_requests(dispute_opened(shop.id, disputed, dispute_id="d-1"))
    never = shop.unpaid(cleo=5_000)
    early = shop.unpaid(cleo=1_500)
    shop.refund(never, cleo=1_000)
    shop.refund(early, cleo=1_500)
    by_hand = shop.refund(shop.paid(bert=900), bert=900)
    market.send_back()
    shop.run("refund settle", refund=by_hand)
    debit = shop.entry(-900, kind="other")
    market.run("book charge", bank="sim", line=debit)
    yield JANUARY
    shop.run("refund retry", refund=refund_id)
    shop.refund(partly, bert=3_000)
    shop.harness.send_buyer_requests(dispute_resolved(shop.id, "d-1", {"bert": 1_250}))
    shop.harness.send_buyer_requests(order_cancelled(shop.id, never))
    shop.pay(early)
    slip = shop.paid(cleo=6_000)
    shop.release(slip)
    too_much = shop.refund(slip, cleo=5_000)
    market.send_back()
    shop.run("refund correct", refund=too_much, parts=["cleo=5.00 EUR"])
    shop.run("suspense match-refund", bank="sim", line=debit, refund=by_hand)
    yield FEBRUARY
    shop.refund(partly, bert=500)


def recalls(market):
    shop = market.transfers
    shop.enrol("dora")
    yield NOVEMBER
    withdrawn = shop.paid(dora=20_000)
    kept = shop.paid(cleo=8_000)
    yield LATE_NOVEMBER
    shop.withdraw_money("dora", 15_000)
    yield DECEMBER
    shop.recall(withdrawn)
    shop.recall(kept)
    reduced = shop.paid(cleo=10_000)
    refunded = shop.paid(cleo=10_000)
    shop.recall(reduced, 3_000)
    market.bank.next_answer = REJECTED
    shop.refund(refunded, cleo=8_000)
    shop.recall(refunded, 5_000)
    yield JANUARY
    shop.pay(withdrawn)
    shop.pay(reduced, 3_000)
    shop.pay(refunded, 5_000)
    yield LATE_JANUARY
    shop.pay(kept)
    yield FEBRUARY
    shop.recall(reduced, 1_000)


def short_payments(market):
    shop = market.transfers
    yield DECEMBER
    tolerated = shop.unpaid(bert=10_000)
    netted = shop.unpaid(bert=10_000)
    shop.pay(tolerated, 9_800)
    shop.refund(tolerated, bert=10_000)
    shop.refund(netted, bert=2_000)
    netted["credit"] = shop.pay(netted, 8_000)
    shop.run("suspense accept", bank="sim", line=netted["credit"], order=netted["order_id"])
    yield JANUARY
    shop.recall(netted, 8_000)
    shop.pay(netted)


def suspense(market):
    shop = market.transfers
    yield LATE_NOVEMBER
    wrong = shop.unpaid(cleo=2_500)
    meant = shop.unpaid(cleo=2_500)
    mistyped, unknown, recalled = (shop.entry(amount, fresh("typo")) for amount in (2_500, 4_400, 3_300))
    yield DECEMBER
    shop.run("suspense assign", bank="sim", line=mistyped, order=wrong["order_id"])
    shop.entry(-3_300, takes_back=recalled)
    market.run("suspense return", bank="sim", line=unknown)
    market.send_back(less=300)
    yield LATE_DECEMBER
    undone = shop.paid(cleo=2_500)
    market.run("suspense undo", bank="sim", line=undone["credit"])
    yield JANUARY
    shop.run("suspense assign", bank="sim", line=undone["credit"], order=meant["order_id"])


def company_money(market):
    entry = market.transfers.entry
    yield LATE_DECEMBER
    for command, amount in (("funding", 50_000), ("funding", -7_000), ("charge", -1_250), ("interest", 75)):
        market.run(f"book {command}", bank="sim", line=entry(amount, command))
    yield YEAR_END
    entry(-20_000, kind="own_transfer", counter_account=OPERATING)
    yield JANUARY
    entry(20_000, kind="own_transfer", counter_account=CLIENTS, account=OPERATING)


def debts(market):
    shop = market.transfers
    shop.enrol("emil")
    yield NOVEMBER
    shop.paid(emil=10_000)
    yield DECEMBER
    shop.withdraw_money("emil", 2_000)
    shop.run("claim add", seller="emil", amount="16000", currency="EUR", name="damage")
    market.send_back()
    shop.harness.send_buyer_requests(credit_requested(shop.id, "emil", 1_000, currency="EUR"))
    repayment = shop.entry(3_000, "my debt")
    shop.run("suspense repay", bank="sim", line=repayment, seller="emil")
    shop.paid(emil=5_000)
    yield JANUARY
    market.run("suspense debit", bank="sim", line=shop.entry(-3_000, "my debt"), takes_back=repayment)
    shop.harness.send_buyer_requests(credit_requested(shop.id, "bert", 500, currency="EUR"))


def payouts_without_an_answer(market):
    shop = market.transfers
    shop.enrol("finn")
    yield NOVEMBER
    shop.paid(finn=10_000)
    yield DECEMBER
    market.bank.next_answer = NO_ANSWER
    shop.withdraw_money("finn", 6_000, withdrawal_id="w-silent")
    silent = market.bank.submitted[-1]
    yield LATE_DECEMBER
    shop.run("withdrawal end", withdrawal="w-silent", made=False, evidence="a letter")
    shop.withdraw_money("finn", 5_000)
    yield JANUARY
    market.debit(silent)
    with shop.harness.transactions.begin("import") as work:
        adopt_payout(
            work,
            LostPayout(
                payout_id=payout_id_of(shop.id, "w-lost"),
                shop_id=shop.id,
                withdrawal_id="w-lost",
                event_id="e-lost",
                seller_id="finn",
                destination_id="d-1",
                amount_minor=700,
                currency="EUR",
            ),
        )


def shop_payouts(market):
    yield NOVEMBER
    market.without_commission.paid(gus=30_000)
    yield LATE_NOVEMBER
    market.without_commission.run("claim add", seller="gus", amount="20000", currency="EUR", name="fraud")
    market.without_commission.run("seller credit", seller="gus", credit="c-1", amount="900", currency="EUR")
    for shop, source in ((market.transfers, "fees"), (market.without_commission, "recovered")):
        shop.run(
            "shop destination add", destination="main", file=InputFile("a.json", json.dumps(DESTINATION))
        )
        for number, answer in enumerate((REJECTED, SETTLED, SETTLED, NO_ANSWER)):
            named = {"reference": f"p-{number}"}
            terms = {
                "source": source,
                "amount": str(1_000 + number),
                "currency": "EUR",
                "destination": "main",
            }
            shop.run("shop payout propose", **named, **terms)
            market.bank.next_answer = answer
            shop.run("shop payout approve", **named, by="ben")
            if number == 1:
                market.send_back()
        silent = market.bank.submitted[-1]
        yield market.now + timedelta(days=14)
        shop.run("shop payout end", **named, made=False, evidence="a letter")
        market.debit(silent)


def moving_in(market):
    shop = market.transfers
    yield LATE_JANUARY
    balances = RawFile.of("balances.csv", b"seller_id,amount,currency\nfinn,40.00,EUR\nkim,250.50,EUR\n")
    shop.run("shop carry-over", bank="sim", line=shop.entry(29_050, "old system"), file=balances)


def card_settlements(market):
    shop = market.cards
    yield NOVEMBER
    order = shop.order(splits={"hana": 20_000})
    late = shop.order_data(splits={"hana": 3_000})
    shop.settle(line("payment", order, fee=400), line("reserve", gross=-2_000), line("payment", late, fee=60))
    yield LATE_NOVEMBER
    shop.order(**late | {"splits": {"hana": 3_000}})
    shop.scan()
    yield DECEMBER
    shop.settle(line("fee", gross=-1_500))
    market.run("shop deposit", bank="sim", line=shop.entry(-5_000, "deposit"), shop=shop.id)
    yield JANUARY
    shop.settle(line("reserve", gross=2_000), line("fee", gross=300))


def card_refunds(market):
    shop = market.cards
    yield DECEMBER
    failing, dashboard, late, manual, cancelled = (shop.charged(ivan=10_000) for _ in range(5))
    shop.refund(failing, ivan=5_000)
    shop.settle(line("refund", failing, -5_000), line("refund", dashboard, -3_000))
    shop.refund(dashboard, ivan=3_000)
    never_paid = shop.refund(cancelled, ivan=2_000)
    by_hand = shop.refund(manual, ivan=10_000)
    short = shop.order(splits={"hana": 6_000, "ivan": 4_000})
    above = shop.order(splits={"hana": 1_000})
    shop.refund(short, ivan=4_000)
    shop.settle(line("payment", short, 6_000), line("payment", above, 1_500))
    yield JANUARY
    shop.settle(line("refund_reversal", failing, 2_000), line("refund", above, -500))
    shop.run("refund settle", refund=by_hand)
    after_release = shop.refund(late, ivan=2_500)
    yield LATE_JANUARY
    for refund_id in (never_paid, after_release):
        shop.run("refund cancel", refund=refund_id)
    yield FEBRUARY
    shop.settle(line("refund", failing, -2_000))


def chargebacks(market):
    shop = market.cards
    yield NOVEMBER
    cart = shop.charged(hana=6_000, jules=4_000)
    returned = shop.charged(jules=10_000)
    yield DECEMBER
    shop.assign(cart, "dp_1", {"hana": 6_000})
    shop.assign(returned, "re_1", {"jules": 3_000})
    shop.settle(line("chargeback", cart, -6_000, fee=1_500), line("refund", returned, -3_000))
    won = shop.charged(jules=10_000)
    twice = shop.charged(jules=10_000)
    shop.refund(twice, jules=3_000)
    shop.settle(
        line("chargeback", won, -10_000), line("refund", twice, -3_000), line("chargeback", twice, -10_000)
    )
    yield JANUARY
    shop.settle(line("chargeback_reversal", won, 10_000), line("chargeback_reversal", twice, 10_000))
    yield FEBRUARY
    shop.settle(line("chargeback_reversal", cart, 6_000))


def statements(market):
    """Each month's statements arrive on the morning after it."""
    balances = dict.fromkeys((CLIENTS, OPERATING), 0)
    for first, following in pairwise(MONTHS):
        yield datetime(following.year, following.month, 1, 7, tzinfo=UTC)
        for account, opening in balances.items():
            amounts = market.entries.get((account, f"{first:%Y-%m}"), [])
            named = {"statement_id": f"{first:%Y-%m}", "currency": "EUR", "from": str(first)}
            data = statement_data(account, str(following - timedelta(days=1)), opening, *amounts, **named)
            market.harness.send_bank_events(statement_closed(data))
            balances[account] = data["closing"]
        with market.harness.engine.begin() as connection:
            roll_up_postings(connection)


STORIES = (
    sales_and_payouts,
    refunds,
    recalls,
    short_payments,
    suspense,
    company_money,
    debts,
    payouts_without_an_answer,
    shop_payouts,
    moving_in,
    card_settlements,
    card_refunds,
    chargebacks,
)


def trade(engine, clock):
    """Run all stories side by side, on a new database with a stepped clock."""
    run_stories(Market(engine, clock), (*STORIES, statements))


def run_stories(market, stories):
    with closing(market.harness):
        waiting = {story(market): START for story in stories}
        while waiting:
            story = min(waiting, key=waiting.get)
            if waiting[story] > market.now:
                market.go_to(waiting[story])
            if (moment := next(story, None)) is None:
                del waiting[story]
            else:
                waiting[story] = moment
            market.debit_transfers()
