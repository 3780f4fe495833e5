"""`provider fetch` against a loopback server that pages, limits and fails as the providers' APIs do."""

import json
import threading
import time
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest
from prometheus_client import REGISTRY

from banks.iso20022.transport.folders import settled_files
from banks.iso20022.watch import report_fetches
from banks.settlements import fetching
from banks.settlements.reports import as_events, read_settlements, recognise
from holdfast.cli.app import main

KEY = "rk_test_readonly"
NOW = int(time.time())
STRIPE = ("--format", "stripe", "--since", "2020-01-01")
ADYEN = ("--format", "adyen", "--merchant-account", "AcmeCOM", "--first-batch", "7")
EXPORT = """\
automatic_payout_id,balance_transaction_id,currency,gross,fee,net,reporting_category,payment_intent_id,\
source_id,customer_facing_currency
po_1,txn_3,eur,-20.00,0.00,-20.00,refund,pi_1,re_1,eur
po_1,txn_1,eur,100.00,2.00,98.00,charge,pi_1,ch_1,eur
po_1,txn_2,eur,9.05,0.05,9.00,charge,pi_2,ch_2,usd
po_1,txn_4,eur,-0.07,0.00,-0.07,fee,,,
"""


class Provider(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        server = self.server
        query = dict(parse_qsl(url.query))
        failures = server.failures.get(query.get("starting_after") or url.path.rpartition("_")[2], [])
        if self.headers["Authorization"] != f"Bearer {KEY}" and self.headers["X-API-Key"] != KEY:
            self.answer(401, {"error": {"message": f"Invalid API Key: {self.headers['Authorization']}"}})
        elif failures:
            self.answer(failures.pop(0), {"error": {"message": server.message}})
        elif url.path == "/v1/payouts":
            self.page(
                [payout for payout in server.payouts if payout["created"] >= int(query["created[gte]"])],
                query,
            )
        elif url.path == "/v1/balance_transactions":
            assert query["expand[0]"] == "data.source"
            server.written.append(
                sum(file.stat().st_size for file in server.incoming.glob(".fetched/*.part"))
            )
            self.page(server.transactions[query["payout"]], query)
        else:
            name = url.path.removeprefix("/reports/download/MerchantAccount/AcmeCOM/")
            self.answer(*((200, server.reports[name]) if name in server.reports else (404, "")))

    def page(self, items, query):
        start = [None, *(item["id"] for item in items)].index(query.get("starting_after"))
        self.answer(
            200, {"object": "list", "data": items[start : start + 2], "has_more": len(items) > start + 2}
        )

    def answer(self, status, body):
        content = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(200 if status == "cut" else status)
        self.send_header("Content-Length", str(len(content) + (status == "cut")))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        pass


@pytest.fixture
def provider(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(fetching, "_RETRY_SECONDS", (0, 0))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    server = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    server.payouts = []
    server.transactions = {}
    server.reports = {}
    server.failures = {}
    server.message = "later"
    server.written = []
    server.incoming = tmp_path / "in"
    server.incoming.mkdir()

    def fetch(options, key=KEY):
        """Return the exit code, the new files and the output."""
        (tmp_path / "key").write_text(f"{key}\n")
        for path in settled_files(server.incoming, 0):
            path.unlink()
        url = f"http://127.0.0.1:{server.server_port}"
        places = ("--into", str(server.incoming), "--key-file", str(tmp_path / "key"), "--url", url)
        code = main(["provider", "fetch", "acme", *places, *options])
        return (
            code,
            sorted(path.name for path in settled_files(server.incoming, 0)),
            "".join(capsys.readouterr()),
        )

    server.fetch = fetch
    threading.Thread(target=server.serve_forever, args=(0.01,)).start()
    yield server
    server.shutdown()
    server.server_close()


def transaction(number, category, amount, fee=0, source=None, *, currency="eur"):
    amounts = {"amount": amount, "fee": fee, "net": amount - fee, "currency": currency}
    return {"id": f"txn_{number}", "reporting_category": category, "source": source, **amounts}


def payout(provider, id_, *transactions, currency="eur", **changes):
    amount = sum(transaction["net"] for transaction in transactions)
    record = {"id": id_, "object": "payout", "amount": amount, "currency": currency, "created": NOW}
    record |= {
        "automatic": True,
        "livemode": False,
        "status": "paid",
        "reconciliation_status": "completed",
    } | changes
    provider.payouts.insert(0, record)
    provider.transactions[id_] = [
        transaction(id_, "payout", -amount, 0, record, currency=currency),
        *transactions,
    ]
    return record


def first_payout(provider):
    def source(id_, object_, intent, currency="eur"):
        return {"id": id_, "object": object_, "payment_intent": intent, "currency": currency}

    return payout(
        provider,
        "po_1",
        transaction(1, "charge", 10_000, 200, source("ch_1", "charge", "pi_1")),
        transaction(2, "charge", 905, 5, source("ch_2", "charge", "pi_2", "usd")),
        transaction(3, "refund", -2_000, 0, source("re_1", "refund", "pi_1")),
        transaction(4, "fee", -7),
    )


def events(path):
    return [
        event
        for settlement in read_settlements(recognise(path), path.name)
        for event in as_events(settlement)
    ]


def test_a_fetched_payout_gives_the_same_events_as_its_manual_export(provider, tmp_path):
    first_payout(provider)
    provider.failures["txn_1"] = [429, 500]
    assert provider.fetch(STRIPE)[:2] == (0, ["acme_po_1.csv"])
    (tmp_path / "acme_export.csv").write_text(EXPORT)
    [(_, data)] = fetched = events(provider.incoming / "acme_po_1.csv")
    assert fetched == events(tmp_path / "acme_export.csv")
    assert (data["net"], [line["kind"] for line in data["lines"]]) == (
        8693,
        ["payment", "other", "refund", "fee"],
    )
    assert provider.fetch(STRIPE)[:2] == (0, [])


@pytest.mark.parametrize(("currency", "minor"), [("jpy", 1200), ("kwd", 1200), ("isk", 12)])
def test_amounts_keep_their_value_in_every_currency(provider, currency, minor):
    payout(provider, "po_1", transaction(1, "charge", 1200, currency=currency), currency=currency)
    provider.fetch(STRIPE)
    assert events(provider.incoming / "acme_po_1.csv")[0][1]["net"] == minor


@pytest.mark.parametrize("fault", ["a failure in mid-list", "a missing transaction"])
def test_incomplete_payout_is_not_written_and_blocks_no_other(provider, fault):
    first_payout(provider)
    payout(provider, "po_2", transaction(9, "charge", 500))
    whole = [*provider.transactions["po_1"]]
    if fault == "a failure in mid-list":
        provider.failures["txn_3"] = [500] * 3
    else:
        provider.transactions["po_1"].pop()
    code, files, output = provider.fetch(STRIPE)
    assert code == 1
    assert files == ["acme_po_2.csv"]
    assert "payout po_1: " in output
    provider.transactions["po_1"] = whole
    assert provider.fetch(STRIPE)[:2] == (0, ["acme_po_1.csv"])


def test_late_payout_is_fetched_once_complete_and_manual_payout_is_reported(provider):
    late = payout(provider, "po_1", transaction(1, "charge", 100), created=NOW - 9 * 86_400)
    late["reconciliation_status"] = "in_progress"
    payout(provider, "po_2", transaction(2, "charge", 100))
    payout(provider, "po_3", automatic=False, reconciliation_status="not_applicable")
    code, files, output = provider.fetch(STRIPE)
    assert code == 0
    assert files == ["acme_po_2.csv"]
    assert "po_3 is manual" in output
    late["reconciliation_status"] = "completed"
    assert provider.fetch(STRIPE)[:2] == (0, ["acme_po_1.csv"])


@pytest.mark.parametrize(("key", "cause"), [("rk_wrong", "refuses the key"), ("sk_test_1", "read-only")])
def test_fetch_age_metric_grows_until_a_fetch_succeeds(provider, key, cause):
    def age(now):
        report_fetches(provider.incoming, now)
        return REGISTRY.get_sample_value("holdfast_provider_fetch_age_seconds", {"provider": "acme"})

    code, _, output = provider.fetch(STRIPE, key)
    assert code == 1
    assert cause in output
    assert key not in output
    now = datetime.now(UTC)
    provider.fetch(STRIPE, key)
    assert age(now + timedelta(hours=7)) > 7 * 3600
    provider.fetch(STRIPE)
    assert age(now + timedelta(hours=7)) < 7 * 3600


def batch(provider, number):
    provider.reports[f"settlement_detail_report_batch_{number}.csv"] = (
        "Type,Psp Reference,Batch Number,Gross Currency,Net Currency,Gross Debit (GC),Gross Credit (GC),"
        f"Net Debit (NC),Net Credit (NC)\nSettled,PSP{number},{number},EUR,EUR,,10.00,,10.00\n"
    )


def test_adyen_batches_are_fetched_in_order_and_gaps_are_reported(provider):
    assert provider.fetch(ADYEN)[:2] == (1, [])
    for number in (6, 7, 9):
        batch(provider, number)
    provider.failures["7.csv"] = [429, "cut"]
    code, files, output = provider.fetch(ADYEN)
    assert code == 1
    assert files == ["acme_7.csv", "acme_9.csv"]
    assert "none of batch 8" in output
    assert events(provider.incoming / "acme_7.csv")[0][1]["net"] == 1000
    provider.reports["settlement_detail_report_batch_8.csv"] = "<html>Log in</html>"
    assert provider.fetch(ADYEN)[:2] == (1, [])
    batch(provider, 8)
    assert provider.fetch(ADYEN)[:2] == (0, ["acme_8.csv"])


def test_empty_adyen_report_does_not_block_later_reports(provider):
    provider.reports["settlement_detail_report_batch_7.csv"] = ""
    batch(provider, 8)
    code, files, output = provider.fetch(ADYEN)
    assert code == 1
    assert files == ["acme_8.csv"]
    assert "batch 7: the provider's answer is empty" in output


@pytest.mark.parametrize(("state", "days"), [("not_applicable", 0), ("in_progress", 11)])
def test_an_automatic_payout_that_is_not_itemised_is_an_error(provider, state, days):
    payout(provider, "po_1", reconciliation_status=state, created=NOW - days * 86_400)
    payout(provider, "po_2", transaction(1, "charge", 100), status="failed")
    code, files, output = provider.fetch(STRIPE)
    assert (code, files) == (1, ["acme_po_2.csv"])
    assert "po_1: Stripe does not itemise it" in output
    assert "po_2 has failed" in output


def test_earlier_start_date_still_fetches_old_payouts_after_a_failed_attempt(provider):
    first_payout(provider)["created"] = NOW - 90 * 86_400
    assert provider.fetch((*STRIPE[:-1], f"{datetime.now(UTC):%F}"))[:2] == (0, [])
    provider.failures["txn_1"] = [400]
    assert provider.fetch(STRIPE)[:2] == (1, [])
    assert provider.fetch(STRIPE)[:2] == (0, ["acme_po_1.csv"])


def test_production_refuses_test_mode_payouts(provider, monkeypatch):
    monkeypatch.setenv("HOLDFAST_ENVIRONMENT", "production")
    test_payout = first_payout(provider)
    code, files, output = provider.fetch(STRIPE)
    assert code == 1
    assert files == []
    assert "test mode" in output
    test_payout["livemode"] = True
    assert provider.fetch(STRIPE)[:2] == (0, ["acme_po_1.csv"])


@pytest.mark.parametrize("permission", ["rak_charge_read", "charge_read"])
def test_missing_permission_is_reported_without_revealing_the_api_key(provider, permission):
    first_payout(provider)
    provider.message = f"The key '{KEY}' of 'acct_1' lacks the '{permission}' permission."
    provider.failures["txn_1"] = [403]
    output = provider.fetch(STRIPE)[2]
    assert f"the permission {permission}" in output
    assert KEY not in output
    assert "acct_1" not in output


def test_a_report_is_written_while_its_pages_arrive(provider):
    payout(provider, "po_1", *(transaction(n, "fee", -1, source="x" * 100_000) for n in range(5)))
    provider.fetch(STRIPE)
    assert provider.written[0] < provider.written[-1]
