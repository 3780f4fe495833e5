"""The content of the console's pages, and the escaping of untrusted text."""

import csv
import html
import re
from decimal import Decimal
from io import StringIO
from urllib.parse import quote

import pytest

from banks.iso20022.statements.reading_store import write_file
from banks.settlements.store import insert_parts
from holdfast.console.app import ROUTES
from holdfast.console.formats import money
from holdfast.office.overview.figures import FlowReader, read_incoming_parts, read_totals
from holdfast.office.repair.quarantine import pages as quarantine
from holdfast.office.sellers import pages as seller
from holdfast.office.todo_list import Overdue, all_kinds, find_cases
from infra.settings import PausePayoutsOn
from tests.integration.holdfast.console.books import ACCOUNT, SHOP, a_message, an_order
from tests.integration.holdfast.console.office import pages_of, text_of
from tests.workflow_support import canaries
from tests.workflow_support.cards import CardShop, line, parts_of, provider_settled
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    order_data,
    order_paid,
    statement_closed,
    statement_data,
)
from tests.workflow_support.shops import HandlerShop
from workers.payment.statement_entries.store import close_statements
from workers.query.sellers import seller_profile
from workers.relay.days import Days

HOSTILE = "<script>\"'&x=/../{{7*7}}"


def euros(office, query):
    return money(int(office.harness.value(query)), "EUR")


def following(browser, path, label):
    """Yield a page and those that its link with this label leads to."""
    while path:
        response = browser.get(path)
        assert response.status_code == 200
        yield response.text
        found = re.search(rf'href="([^"]*)">{label} →', response.text)
        path = found and html.unescape(found[1])


def test_every_page_opens_for_every_role_without_secrets_or_account_numbers(office, ada, sam):
    pages = pages_of(office.books)
    # These need an action first, and have their own tests.
    others = {"/login", "/proposal", "/settlement", "/payout", "/actions/{name}"}
    others |= {route.path for route in ROUTES if route.path.endswith(".csv")}
    opened = {path.partition("?")[0] for path in pages.values()}
    assert {route.path for route in ROUTES if "GET" in route.methods} - opened == others
    for browser in (ada, sam):
        for path in pages.values():
            response = browser.get(path)
            assert (response.status_code, response.history) == (200, []), path
            assert not [*canaries.seen_in(response.text)], path
            assert not re.search(rf"{ACCOUNT}|argon2|<script|style=", response.text), path


def test_overview_shows_liabilities_bank_cover_and_open_tasks(office, ada):
    text = ada.read("/")
    held = """SELECT sum(h.amount_minor - refunded_minor) FROM holds AS h JOIN payments USING (payment_id)
              WHERE h.state IN ('held', 'frozen') AND funded_at IS"""
    owed = f"SELECT ({held} NOT NULL) + (SELECT sum(available_minor) FROM available_balances) + 150000"
    assert f"Not included: {euros(office, f'{held} NULL')} of orders whose" in text
    assert f"Owed to sellers {euros(office, owed)}" in text
    assert "In payout 1,500.00" in text
    missing = "EUR: no. 12.50 EUR is missing now, by the ledger."
    assert f"{missing} Up to {office.books.day} the statements matched the ledger" in text
    assert f"Orders received {euros(office, 'SELECT sum(amount_minor) FROM payments')}" in text
    assert re.findall(r"Held\D{,9} ([\d,.]+)", text) == [euros(office, f"{held} NOT NULL").split()[0]]
    due = held.replace(", 'frozen'", "")
    assert f"Due, funded {euros(office, f'{due} NOT NULL')}" in text
    assert f"Due, not funded {euros(office, f'{due} NULL')}" in text
    unpaid = ada.read(re.search(r'href="([^"]*)">orders</a> whose', ada.get("/").text)[1])
    assert sorted(re.findall(r"\bo-\d+", unpaid)) == ["o-2000", "o-2001"]
    for task in ("1 Review withdrawals", "3 Match bank entries", "1 Check bank files", "1 Replay or discard"):
        assert task in text
    reviews = ada.read("/todo?kind=reviews")
    assert "Withdrawal w-90 seller s-1: limit per withdrawal, seller limit 1,500.00 EUR" in reviews


def test_overview_shows_the_bank_check_of_the_least_recently_reconciled_client_account(office, ada):
    harness = office.harness
    harness.execute("""INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban)
                       VALUES ('sim', 'SECOND', 'SECOND', 'EUR', 'clients', false)""")
    assert "12.50 EUR is missing now, by the ledger. Statements: not checked yet." in ada.read("/")
    # This covers today's charge.
    harness.execute(
        "UPDATE bank_accounts SET opening_minor = 1250, opening_day = '2020-01-01' WHERE account = 'SECOND'"
    )
    assert "EUR: not checked yet." in ada.read("/")
    harness.execute("""
        INSERT INTO day_records SELECT gen_random_uuid(), kind, 'sim/SECOND', currency, '2020-02-03', number,
                                       statements, verdict, difference_minor, paused_payouts, content
        FROM day_records WHERE kind = 'reconciliation'""")
    assert "EUR: not checked since 2020-02-03. A client account has no statement after" in ada.read("/")
    statement = statement_data("SECOND", str(office.books.day), 0, currency="EUR")
    harness.send_bank_events(statement_closed(statement))
    text = ada.read("/")
    assert f"since 2020-02-03. The statements up to {office.books.day} have been read" in text
    assert "Ask the bank for it" not in text
    harness.execute("""
        INSERT INTO day_records SELECT gen_random_uuid(), kind, subject, currency, '2020-02-04', number,
                                       statements, 'unexplained', -5, paused_payouts, content
        FROM day_records WHERE subject = 'sim/SECOND'""")
    assert "EUR: no. An account did not reconcile on 2020-02-04." in ada.read("/")
    harness.execute("UPDATE bank_accounts SET ended_at = now() WHERE account_key = 'SECOND'")
    assert "EUR: yes." in ada.read("/")


def test_the_reason_of_an_automatic_pause_has_its_accounts_masked(office, ada):
    reason = (
        f"money is missing: sim/{ACCOUNT}: -5.00 EUR on 2026-01-02; sim/123456789012: -1.00 EUR on 2026-01-02"
    )
    office.harness.execute("INSERT INTO payout_pauses VALUES ('other', now(), 'relay', :why)", why=reason)
    assert "sim/NL41…0001: -5.00 EUR on 2026-01-02; sim/…9012: -1.00 EUR" in ada.read("/bank")


def test_incrementally_read_daily_totals_equal_a_full_read(office):
    reader = FlowReader()
    with office.harness.engine.connect() as connection:
        first = reader.read(connection)
        assert len(first.received["EUR"]) > 20
        assert reader.read(connection) == first
        office.harness.send_orders(order_paid(SHOP, an_order("o-3000", {"s-5": 123})))
        later = reader.read(connection)
        assert later == FlowReader().read(connection)
        assert later.received["EUR"].total() == first.received["EUR"].total() + 123


def test_every_kind_of_task_lists_its_cases(office):
    with office.harness.engine.connect() as connection:
        found = {
            name: len(find_cases(connection, kind, Overdue(0, 0), None).items)
            for name, kind in all_kinds().items()
        }
    assert {kind for kind, cases in found.items() if cases} >= {
        "reviews",
        "suspense",
        "disputes",
        "bank_files",
    }


@pytest.mark.parametrize(
    ("wanted", "path", "expected_text"),
    [
        ("o-1000", "/order", "is held for s-1 until the protection period ends on"),
        (" o-1001 ", "/order", "frozen because a dispute is open."),
        ("lantern-1 119", "/order", "was released to s-5."),
        (
            "e-o-2001",
            "/order",
            "184.50 EUR is expected for s-4 and waits because the bank's credit has not arrived.",
        ),
        ("r-1", "/order", "15.00 EUR was refunded to the buyer and "),
        ("d-1", "/order", "It arrived broken"),
        ("w-1", "/withdrawal", "679.19 EUR was paid to s-2."),
        (
            "w-90",
            "/withdrawal",
            "1,500.00 EUR is reserved for s-1 and waits because it is over a withdrawal limit",
        ),
        ("w-91", "/withdrawal", "stays in the balance of s-2: the withdrawal was rejected (wrong password)."),
        ("s-1", "/seller", "Withdrawal w-90 of 1,500.00 EUR waits because it is over a withdrawal limit"),
        ("L-7", "/entry", "It belongs to order o-1007 of shop lantern."),
        ("lantren-2000", "/entry", "Resolve it in suspense."),
        ("77 eur", "/search", "Entry L-901 sim amount"),
        ("184.5", "/search", "Order o-2001 lantern amount"),
        ("184.50 USD", "/search", "Nothing matches."),
        ("1,500.00 EUR", "/search", "Withdrawal w-90 lantern amount"),
        ("eur 1.500,00", "/search", "Withdrawal w-90 lantern amount"),
        ("-12.50\xa0EUR", "/search", "Entry L-902 sim amount"),
        ("€12.50", "/search", "Entry L-902 sim amount"),
        ("12,50 €", "/search", "Entry L-902 sim amount"),
        ("1\u202f500,00\xa0€", "/search", "Withdrawal w-90 lantern amount"),
        ("£12.50", "/search", "Nothing matches."),
        ("hf-1", "/bank/file", "File to the bank"),
        ("camt053-truncated.xml", "/bank/file", "XML ends inside an entry"),
        ("HF", "/search", "File HF-1 start of the id"),
        ("B-", "/search", "lantern start of the buyer"),
        ("1,50,0 EUR", "/search", "Nothing matches."),
        ("LANTERN", "/shop", "Protection period 7 days"),
        ("Lantern/O-1000", "/order", "is held for s-1"),
        ("lantern/s-1", "/seller", "Withdrawal w-90"),
        ("sim/l-7", "/entry", "It belongs to order o-1007"),
        ("other/o-1000", "/search", "Nothing matches."),
        ("O-200", "/search", "Order o-2001 lantern start of the id"),
        ("Lantern/W-", "/search", "Withdrawal w-90 lantern start of the id"),
        ("B-1", "/search", "lantern buyer"),
        ("o_", "/search", "Nothing matches."),
        ("%", "/search", "Nothing matches."),
    ],
)
def test_search_finds_each_kind_of_record(ada, wanted, path, expected_text):
    response = ada.get("/search", params={"q": wanted})
    assert response.url.path == path, text_of(response)
    assert expected_text in text_of(response), text_of(response)


def test_a_transfer_and_an_emitted_event_are_found_by_their_ids(office, ada):
    assert "It belongs to withdrawal w-1 of shop lantern." in ada.read(f"/search?q={office.books.transfer}")
    event = office.harness.value("SELECT event_id FROM events WHERE type = 'hold.frozen'")
    assert ada.get(f"/search?q={event}").url.params["id"] == "o-1001"


def test_a_payout_of_the_platform_balance_has_a_page(office, ada):
    office.harness.execute("""
        INSERT INTO shop_payouts VALUES (gen_random_uuid(), 'lantern', 'fees-1', 'fees', 275, 'EUR', 'main',
                                         'proposed', 'ada', '', now())""")
    path = "/payout?shop=lantern&id=fees-1"
    assert "The payout of 2.75 EUR to the shop was not made" in ada.read(path)
    proposal = office.harness.value(
        """INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                  expires_at, takes_role)
           VALUES ('shop payout propose', '{"shop": "lantern", "reference": "fees-1"}', '', false, 'proposed',
                   'ada', :login, now() + interval '1 hour', '{finance}') RETURNING proposal_id""",
        login=office.ada.login,
    )
    assert "The payout of 2.75 EUR to the shop awaits a second operator." in ada.read(path)
    office.harness.execute("UPDATE proposals SET expires_at = now() WHERE proposal_id = :id", id=proposal)
    assert "its proposal was rejected or has expired" in ada.read(path)


def test_statement_is_paginated_without_gaps_and_equals_its_csv(office, ada, monkeypatch):
    query = "shop=lantern&id=s-1&from=2020-01-01"
    download = ada.get(f"/seller/statement.csv?{query}")
    assert download.headers["content-disposition"].startswith('attachment; filename="statement-lantern-s-1-')
    opening, *rows, closing = csv.DictReader(StringIO(download.text))
    available = office.harness.value("SELECT available_minor FROM available_balances WHERE seller_id = 's-1'")
    assert (opening["balance"], Decimal(closing["balance"]) * 100) == ("0.00", available)
    assert sum(Decimal(row["amount"]) for row in rows) == Decimal(rows[-1]["balance"]) == available / 100
    monkeypatch.setattr(seller, "PAGE_SIZE", 7)
    pages = [*following(ada, f"/seller/statement?{query}", "Next page")]
    assert len(pages) > 2
    assert re.findall(r">([ow]-\d+)</a>", "".join(pages)) == [
        row["order_id"] or row["withdrawal_id"] for row in rows
    ]
    monkeypatch.setattr(seller_profile, "_CSV_BATCH", 7)
    assert ada.get(f"/seller/statement.csv?{query}").text == download.text


def test_paginated_lists_show_every_row_exactly_once(office, ada, monkeypatch):
    def listed(path, label, pattern):
        pages = [*following(ada, path, label)]
        assert len(pages) > 1, path
        found = [match for page in pages for match in re.findall(pattern, page)]
        assert len(found) == len(set(found)), path
        return len(found)

    for module, name in (("sellers", "_SHOWN"), ("suspense", "_A_PAGE"), ("bank", "_FILES_A_PAGE")):
        monkeypatch.setattr(f"holdfast.office.{module}.pages.{name}", 2)
    monkeypatch.setattr("workers.query.sellers.seller_profile._HOLDS_A_PAGE", 2)
    of_s_2 = "/seller?shop=lantern&id=s-2"
    assert listed(of_s_2, "Later holds", r">(o-\d+)</a>") == 7
    assert listed(of_s_2, "Earlier withdrawals", r">(w-\d+)</a></td>") == 5
    assert listed("/suspense", "Next page", r">(L-9\d\d)</a> of bank") == 3
    assert listed("/bank", "Earlier files", r'/bank/file\?id=([^"]*)') == 3
    for number in range(55):
        a_message(office.harness, body=b"paged %d" % number, reason="paged")
    assert listed("/quarantine", "Next page", r'id=([0-9a-f-]*)">Paged') == 55


def test_suspense_shows_each_entry_beside_its_likely_orders(ada):
    text = ada.read("/suspense?bank=sim&id=L-900")
    assert "o-2000 of lantern Similar reference: LANTERN-2000 184.50 EUR Match" in text
    assert "o-2001 of lantern Same amount only 184.50 EUR Match" in text
    assert "L-901" not in text


def test_a_days_reconciliation_is_shown_item_by_item(office, ada):
    text = ada.read(f"/bank/day?day={office.books.day}")
    assert "Account NL41…0001 at sim Matches" in text
    assert f"Credit in suspense L-901 {office.books.day} 77.00 EUR" in text
    assert "Unmatched credits 261.50 EUR" in text
    assert "This day has no record" in ada.read("/bank/day?day=2020-01-01")
    assert "The XML ends inside an entry" in ada.read("/bank/file?id=camt053-truncated.xml")


def test_quarantined_body_is_masked_truncated_and_refused_to_support(office, ada, sam):
    # The filler is a character that no random token of the page has.
    body = b'{"iban": "NL91ABNA0417164300", "new_password": "a\\"b c", "x": "<b>\x1b\xff' + b"~" * 50_000
    path = f"/quarantine/message?id={a_message(office.harness, body=body)}"
    assert "~~~" not in ada.read(path) + sam.read(path)
    refused = sam.submit(path)
    assert refused.status_code == 403
    assert "~~~" not in refused.text
    shown = ada.submit(path)
    assert '{"iban": "NL91…4300", "new_password": "[hidden]", "x": "<b>\\x1b\\xff~~~' in text_of(shown)
    assert "<b>" not in shown.text
    assert len(max(re.findall("~+", shown.text), key=len)) < quarantine.MAX_BODY_BYTES


def test_untrusted_text_is_escaped_on_every_page(office, ada):
    harness = office.harness
    escaped = quote(HOSTILE, safe="")
    order = an_order(HOSTILE, {HOSTILE: 4_242}, buyer_id=HOSTILE, bank_reference="ODD-1")
    harness.send_orders(order_paid(SHOP, order))
    harness.send_buyer_requests(dispute_opened(SHOP, order, dispute_id=HOSTILE, reason=HOSTILE))
    harness.send_bank_events(
        bank_credited(credit_data(order, statement_line=HOSTILE, bank_reference=HOSTILE, text=HOSTILE))
    )
    message = a_message(harness, body=b"hostile", detail=f"{HOSTILE}\u202e\n", routing_key=HOSTILE)
    proposed = ada.run(
        f"/actions/clawback?shop=lantern&seller={escaped}", amount="5000", currency="EUR", why=HOSTILE
    )
    ada.run("/actions/pause", why=HOSTILE)
    for path in (
        *(
            f"/{what}?shop=lantern&id={escaped}"
            for what in ("order", "seller", "seller/statement", "withdrawal")
        ),
        f"/search?q={escaped}",
        f"/entry?bank=sim&id={escaped}",
        f"/suspense?id={escaped}",
        "/approvals",
        "/quarantine",
        f"/quarantine/message?id={message}",
        str(proposed.url),
        "/activity",
        "/bank",
        f"/activity?operator={escaped}",
        f"/actions/match?bank=sim&entry={escaped}&order={escaped}",
    ):
        response = ada.get(path)
        page = response.text
        assert response.status_code == (404 if path.startswith("/withdrawal") else 200), path
        assert "&lt;script&gt;&#34;&#39;&amp;x=/../{{7*7}}" in page, path
        assert "<script" not in page, path
        assert "\u202e" not in page, path


def test_malformed_urls_never_cause_a_server_error(office, ada):
    cursor = "WyJ4IiwgIngiXQ=="  # Two texts that are no time and no id.
    for value in ("", "%00", "%FF", "9" * 5_000, "0001-01-01", "9999-12-31", cursor):
        for path in (
            *pages_of(office.books).values(),
            "/proposal?id=1",
            "/seller/statement.csv?shop=lantern&id=s-1",
        ):
            start, _, query = path.partition("?")
            paging = "".join(
                f"&{name}={value}" for name in ("after", "holds", "withdrawals", "files", "until", "to")
            )
            for changed in (re.sub(r"=[^&]*", f"={value}", query), query + paging):
                response = ada.get(f"{start}?{changed}")
                assert response.status_code in {200, 400, 404, 409}, (start, changed[:200])
    assert "shorten it to 500 characters" in text_of(ada.submit("/actions/pause", why="x" * 20_000))
    assert ada.submit("/actions/pause", why="x" * (1 << 20)).status_code == 413
    assert ada.submit("/login", login="x" * 20_000).status_code == 413
    assert ada.get("/static/../web.py").status_code == 404


def test_providers_settlements_are_listed_once_there_are_any(office, ada):
    assert "Provider settlements" not in ada.read("/bank")
    harness = office.harness
    shop = CardShop(harness, currency="EUR")
    provider = shop.provider
    lines = [line("other", gross=12_345)]
    [paid] = parts_of(provider, "po-4711", lines, currency="EUR")
    [unknown] = parts_of("nobody", HOSTILE, [line("fee", gross=-200)], currency="EUR")
    harness.send_bank_events(provider_settled(paid), provider_settled(unknown))
    entry = shop.entry(12_345, "PAYOUT po-4711")
    text = ada.read("/bank")
    assert f"{provider} po-4711 Open {entry} 1 1 123.45 EUR" in text
    assert "Unknown provider 1 1 -2.00 EUR" in text
    assert "<script" not in ada.get("/bank").text
    for wanted in ("PO-4711", f"{provider}/po-4711"):
        found = ada.get("/search", params={"q": wanted}, follow_redirects=False)
        assert found.headers["location"] == f"/settlement?provider={provider}&id=po-4711"
    order = shop.order(500, provider_reference="pi_3AbC")
    assert ada.get("/search?q=pi_3AbC").url.params["id"] == order["order_id"]

    with harness.engine.begin() as connection:
        insert_parts(connection, "report.csv", [("settled-1", paid)])
        file = {"file": "report.csv", "sha256": "1", "state": "read", "kind": "generic", "sentence": ""}
        write_file(connection, file | {"statements": 1, "entries": 1})
    assert f"{provider} po-4711 Not yet 1 123.45 EUR" in ada.read("/bank/file?id=report.csv")


def test_money_released_before_its_bank_credit_counts_as_owed_to_sellers(office):
    harness = office.harness
    shop = harness.a_shop(funding="announced")
    orders = [order_data(splits={"s-1": amount}, currency="NOK") for amount in (1_000, 7_000, 50_000)]
    released, paid, _ = orders
    harness.send_orders(*(order_paid(shop, order) for order in orders))
    harness.pass_protection(shop, released["order_id"])
    harness.fire_timers()
    harness.send_bank_events(bank_credited(credit_data(paid)))
    with harness.engine.connect() as connection:
        totals = read_totals(connection, read_incoming_parts(connection))
    [nok] = [total for total in totals if total.currency == "NOK"]
    assert (nok.incoming, nok.owed_to_sellers, nok.unfunded) == (51_000, 8_000, 50_000)


def test_chargebacks_borne_by_sellers_do_not_count_as_awaited_credits(office):
    shop = CardShop(office.harness, currency="PLN", fee_bps=1_000)
    held = shop.order(10_000)
    released = shop.order(32_000)
    shop.order(700)
    shop.settle(line("payment", held), line("payment", released))
    shop.release(released)
    shop.settle(line("chargeback", held, -3_000), line("chargeback", released, -32_000))
    # A console keeps these figures for some seconds.
    with office.another_console() as url, office.logged_in(office.ada, url) as browser:
        text = browser.read("/")
    assert "PLN 70.00 70.00 0.00 0.00 70.00 7.00" in text
    assert re.findall(r"Orders that await their credit (\S+) PLN", text) == ["7.00"]


def test_bank_page_shows_items_in_transit_that_explain_the_difference(office, ada):
    harness = office.harness
    day = office.books.day
    account = "CH-TRANSIT"
    shop = HandlerShop(
        harness,
        currency="CHF",
        on_entries={"account": account, "statement_id": "st-chf", "booked_at": f"{day}T12:00:00Z"},
    )
    # The ledger does not count these two for the account, because it is registered later.
    shop.entry(1_000)
    shop.entry(2_000)
    harness.execute(
        """INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, pays_out)
           VALUES ('sim', :account, :account, 'CHF', 'clients', false, false)""",
        account=account,
    )
    shop.entry(4_000)
    closed = statement_data(account, day, 0, 1_000, 2_000, 4_000, currency="CHF", statement_id="st-chf")
    harness.send_bank_events(statement_closed(closed))
    with harness.engine.begin() as connection:
        close_statements(connection)
    Days(harness.engine, PausePayoutsOn.NEVER, settled_seconds=-3_600).record()
    text = ada.read("/bank")
    assert "Ledger In transit Unexplained Bank" in text
    assert "Matches 40.00 CHF 30.00 CHF 2 items 0.00 CHF 70.00 CHF" in text
