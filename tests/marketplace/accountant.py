"""The accountant compares every page and report with the facts, and files reports while trading goes on."""

import asyncio
import csv
from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from itertools import zip_longest

from tests.marketplace.clock import days, until
from tests.marketplace.promises import Promise, require

# A statement's names for the figures of the sellers' report.
_FIGURES = {"price": "gross", "refunds": "refunds", "clawbacks": "clawbacks", "commission": "fees"}
_COMMISSION = ("fee_taken", "part_fee_taken", "fee_returned", "fee_restored")
_DEPOSITS = ("first deposit", "deposit", "closing deposit")


class Accountant:
    def __init__(self, world):
        self._world = world
        start = datetime.now(UTC) - timedelta(days=1)
        self._run = {"from": start.isoformat(), "to": (start + timedelta(days=3)).isoformat()}
        self._downloading = asyncio.Lock()
        self._reports = {}
        self._totals = defaultdict(dict)

    async def work(self):
        """End two periods in the midst of trading, and keep their reports once Holdfast calls them final."""
        for _ in range(2):
            await days(8 if self._world.is_trading else 0)
            end = datetime.now(UTC).isoformat()
            balance = ("trial-balance", f"--as-of={end}")
            commands = [("journal", f"--to={end}"), balance, (*balance, "--net-chargebacks")]
            for shop in self._world.shops.values():
                self._totals[shop][end] = await self._final_totals(shop, end)
                commands.append(
                    ("sellers", f"--shop={shop.id}", f"--from={self._run['from']}", f"--to={end}")
                )
            for command in commands:
                self._reports[command] = await self._report(*command)

    async def _final_totals(self, shop, end):
        async def final_pages():
            pages = await shop.http.read_pages("seller-totals", **self._run | {"to": end})
            return all(page["final"] for page in pages) and pages

        pages = await until(final_pages, "a period to become final", Promise.ACCOUNTANT)
        return [item for page in pages for item in page["items"]]

    async def _report(self, *command):
        return await self._world.operators.read("report", *command, as_json=False)

    async def _download(self, path, **query):
        async with self._downloading:
            return await self._world.runbook.todo_list.download(path, **query)

    async def check_filed_reports(self):
        for command, filed in self._reports.items():
            for then, now in zip_longest(filed.split("\n"), (await self._report(*command)).split("\n")):
                require(then == now, Promise.ACCOUNTANT, f"`{' '.join(command)}` had {then}, and has {now}")

    async def check_month(self):
        """Compare the month on a page with the facts, once every shop has closed. A run may span two."""
        world = self._world
        today = datetime.now(UTC)
        rows = []
        for month in sorted({self._run["from"][:7], f"{today:%Y-%m}"}):
            report = _rows(await self._report("month", month))
            download = _rows(await self._download("/reports/month.csv", month=month))
            _same(f"the report of {month}", command=report, console=download)
            rows += report
        for shop in world.shops.values():
            options = (f"--shop={shop.id}", f"--bank-day={today:%F}", "--net-chargebacks")
            balances = _balances(_rows(await self._report("trial-balance", *options)), "account")
            own_rows = [row for row in rows if row["shop"] == shop.id]
            world.check(shop, partial(_check_shops_month, shop, own_rows, balances))
        company = _by_key([row for row in rows if row["shop"] == "_house"])
        charges = sum(entry.amount for entry in world.bank.entries.values() if entry.purpose == "bank charge")
        _same("the bank's charges", facts=charges, month=company["bank_charges"])

    async def check_shop(self, shop):
        """Compare the figures of a shop whose orders have all ended."""
        for end, filed in self._totals[shop].items():
            _same(f"the totals up to {end}", then=filed, now=await self._final_totals(shop, end))
        end = datetime.now(UTC).isoformat()
        totals = await self._final_totals(shop, end)
        period = (f"--shop={shop.id}", f"--from={self._run['from']}", f"--to={end}")
        report = _rows(await self._report("sellers", *period, "--by=month", "--time-zone=Europe/Berlin"))
        download = _rows(await self._download("/reports/sellers.csv", shop=shop.id))
        journal = _rows(await self._report("journal", *period))
        trial = _rows(await self._report("trial-balance", f"--shop={shop.id}", f"--as-of={end}"))
        _same("the accounts", journal=_balances(journal, "account"), trial=_balances(trial, "account"))
        fees = _balances(
            [r for r in journal if r["account"] == "fees" and r["kind"] in _COMMISSION], "seller"
        )
        for seller in (seller for seller in shop.sellers.values() if seller.items or seller.carried_over):
            reports = {
                "api": [row for row in totals if row["seller_id"] == seller.id],
                "command": [row for row in report if row["seller"] == seller.id],
                "console": [row for row in download if row["seller"] == seller.id],
            }
            await self._check_seller(seller, reports, fees[seller.id])

    async def _check_seller(self, seller, reports, journal_fees):
        shop = seller.shop
        statements = await self._read_statements(seller)
        figures = {name: _sums(rows, *_FIGURES) for name, rows in statements.items()}
        figures |= {name: _sums(rows, *_FIGURES.values()) for name, rows in reports.items()}
        _same("sales, refunds, clawbacks and commission", seller, **figures)
        carried_over = {name: _sums(rows, "carried_over") for name, rows in reports.items()}
        _same("the balance that was carried over", seller, facts=[seller.carried_over], **carried_over)
        fees, net, credits_ = _sums(reports["api"], "fees", "net", "credits")
        by_events = shop.books.by_the_guide.balances()[seller.id, "EUR"]["commission"]
        _same("the commission", seller, report=fees, journal=journal_fees, events=by_events)
        due = seller.extra + sum(item.due for _, item in seller.items)
        is_right = abs(net + credits_ - due) <= sum(order.roundings for order, _ in seller.items)
        require(is_right, Promise.ACCOUNTANT, f"{net} and credits of {credits_} are not {due}", seller)
        for order, item in seller.items:
            lines = [row for row in statements["statement"] if row.get("order_id") == order.id]
            [details] = await shop.http.read_pages("order", order_id=order.id)
            net_fees = [fee for fee in details["data"]["net_fees"] if fee["seller_id"] == seller.id]
            _same("the commission", order, order=_sums(net_fees, "amount"), lines=_sums(lines, "commission"))
            _check_item(order, item, lines)

    async def _read_statements(self, seller):
        shop = seller.shop
        run = self._run | {"currency": "EUR"}
        pages = await shop.http.read_pages("statement", seller_id=seller.id, **run)
        lists = [page["data"].get(name, ()) for page in pages for name in ("movements", "neutral_movements")]
        whose = {"shop": shop.id, "id": seller.id, "currency": "EUR", "from": run["from"][:10]}
        return {
            "statement": [line for lines in lists for line in lines],
            "console_csv": _rows(await self._download("/seller/statement.csv", **whose)),
            "page_csv": _rows(await seller.download_statement(run)),
        }


def _check_shops_month(shop, rows, balances):
    month = _by_key(rows)
    counts = _by_key(rows, "count")
    orders = shop.orders.values()
    entries = [entry for entry in shop.world.bank.entries.values() if entry.account is shop.account]
    wrong = []

    def check(what, facts, reported, tolerance=0):
        if abs(facts - reported) > tolerance:
            wrong.append(f"{what} {reported}, and not {round(facts)}")

    check("number of orders", len(orders), counts["payment_received:incoming:received"])
    check("sum of orders", sum(order.amount for order in orders), month["payment_received:incoming:received"])
    check("card fees", -shop.provider.charged, month["provider_fees"])
    check("deposits", sum(entry.amount for entry in entries if entry.purpose in _DEPOSITS), month["deposits"])
    own_payouts = sum(entry.amount for entry in entries if entry.purpose is None)
    check("own payouts", own_payouts, month["payouts"] + month["recovered_payouts"])
    accounts = [account for seller in shop.sellers.values() for account in seller.accounts]
    paid = month["payout_settled:in_payout:bank_cash"] - month["payout_returned:bank_cash:available"]
    repaid = sum(seller.repaid for seller in shop.sellers.values())
    check("sellers' payouts", sum(account.received for account in accounts) + repaid, paid)
    check("repaid debts", repaid, month["repayment_received:bank_cash:receivable"])
    changes = sum(_minor(row["amount"]) for row in rows if row["section"] in {"income", "cost", "transfer"})
    check("way to the closing balance", balances["fees"], changes)
    # What covers money that buyers never paid is not payable, so it stays.
    never_paid = sum(item.price for order in orders for item in order.items if _is_clawed_back(order, item))
    # So does what covers a refund whose buyer has recalled the transfer too.
    recalled_refunds = sum(max(0, order.buyer.received) for order in orders if order.is_recalled)
    check("closing balances", never_paid + recalled_refunds, changes + balances["recovered"])

    commission = sum(_commission(order, item) for order in orders for item in order.items)
    roundings = sum(order.roundings * len(order.items) for order in orders)
    check("commission", commission, month["commission"], roundings)
    require(not wrong, Promise.ACCOUNTANT, f"the month has {'; '.join(wrong)}: {dict(month)}", shop)


def _is_clawed_back(order, item):
    """Operators claw back an order that was released and never paid. The shop's fee then stays."""
    return order.events("seller.debited", cause="claim", seller_id=item.seller.id)


def _commission(order, item):
    if _is_clawed_back(order, item):
        return item.price - item.less_commission(item.price)
    return item.kept - item.due


def _by_key(rows, column="amount"):
    sums = Counter()
    for row in rows:
        sums[row["key"]] += _minor(row[column]) if column == "amount" else int(row[column] or 0)
    return sums


def _check_item(order, item, lines):
    """Compare the statement's lines about an item with what its buyer paid and kept."""
    price, refunds, clawbacks, commission = _sums(lines, *_FIGURES)
    hold = {"seller_id": item.seller.id}
    message = (
        f"{item.seller.id} sold {item.price - item.unpaid}, of which {item.kept} were kept"
        f" and {item.refunded_late} refunded late: {lines}"
    )

    def check(condition):
        require(condition, Promise.ACCOUNTANT, message, order)

    check(abs(price - refunds - clawbacks - commission - item.due) <= order.roundings)
    if not _is_clawed_back(order, item):
        check(price - refunds - clawbacks == item.kept)
    if order.is_card and not order.was_charged_back:
        check(clawbacks == 0)
    was_paid = order.events("order.funded") or order.events("order.held", funded=True)
    if not was_paid and not order.events("hold.released", **hold):
        check(not lines)
    elif lines or not order.events("order.closed"):
        # A transfer does not say which of several refunds its buyer deducted.
        is_unclear = not order.is_card and len(order.events("hold.refunded")) > 1
        unclear = sum(item.unpaid for item in order.items) if is_unclear else 0
        check(abs(item.price - item.unpaid - price) <= order.nettable + unclear)
        # A refund of what was never paid lowers the price.
        if not any(order.events("refund.failed", reason=reason) for reason in ("cancelled", "corrected")):
            accepted = sum(event["amount"] for event in order.events("hold.refunded", **hold))
            late = refunds + item.price - price - accepted
            check(late == _late_refunds_by_events(order, hold))
            if order.was_charged_back and not order.has_notices:
                # Without a case, nothing says whose line a refund beside a chargeback is.
                check(0 <= late <= sum(item.refunded_late for item in order.items))
            else:
                check(late == item.refunded_late)


def _late_refunds_by_events(order, hold):
    """Return what the events call a seller's refunds at the provider, before commission."""
    signs = {"hold.reduced": 1, "seller.debited": 1, "hold.restored": -1, "seller.debit_reversed": -1}
    return sum(
        sign * event.data.get(field, 0)
        for type_, sign in signs.items()
        for event in order.events(type_, provider_refund=True, **hold)
        for field in ("amount", "fee_returned", "fee_restored")
    )


def _same(what, subject=None, **surfaces):
    first, *others = surfaces.values()
    require(all(other == first for other in others), Promise.ACCOUNTANT, f"{what}: {surfaces}", subject)


def _rows(text):
    return list(csv.DictReader(text.removeprefix("\N{BOM}").splitlines()))


def _minor(value):
    """Read an amount of JSON, or of a CSV file, which has major units."""
    return value if isinstance(value, int) else int(Decimal(value or 0) * 100)


def _sums(rows, *names):
    return [sum(_minor(row.get(name)) for row in rows) for name in names]


def _balances(rows, by):
    found = Counter()
    for row in rows:
        found[row[by]] += _minor(row["credit"]) - _minor(row["debit"])
    return found
