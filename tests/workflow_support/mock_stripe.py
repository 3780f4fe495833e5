"""
Stripe's API for refunds on a loopback port, as its reference describes it.

It lists two objects a page, repeats the first answer to an idempotency key, and can forget those keys.
"""

import json
import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import patch
from urllib.parse import parse_qsl, urlsplit

import stripe

_PAGE_SIZE = 2
_FAILED = {"failed", "canceled"}
# The rest of a payment whose dispute is lost may be refundable.
_REFUNDABLE_DISPUTES = ("won", "lost", "warning_")


class MockStripe:
    """Amounts are in Stripe's units."""

    def __init__(self, url):
        self.url = url
        self.client = stripe.StripeClient("sk_test_mock", base_addresses={"api": url}, max_network_retries=0)
        self.payments = {}
        self.refunds = []
        self.disputes = []
        self.answers = {}
        self.next_status = "succeeded"
        # The next refund is made, but its caller gets no answer.
        self.loses_answer = False

    def pay(self, payment, captured, *, currency="eur", status="succeeded"):
        fields = {"amount_received": captured, "currency": currency, "status": status}
        self.payments[payment] = {"id": payment, "object": "payment_intent", **fields}

    def refund(self, payment, amount, metadata=None):
        """Add a refund, as the dashboard does."""
        refund = {"id": f"re_{len(self.refunds) + 1}", "object": "refund", "payment_intent": payment}
        refund |= {"amount": amount, "currency": self.payments[payment]["currency"]}
        refund |= {"status": self.next_status, "metadata": metadata or {}}
        self.refunds.append(refund)
        return refund

    def dispute(self, payment, amount, status):
        dispute = {"id": f"dp_{len(self.disputes) + 1}", "object": "dispute", "payment_intent": payment}
        dispute |= {"amount": amount, "currency": self.payments[payment]["currency"], "status": status}
        self.disputes.append(dispute)
        return dispute

    def forget_keys(self):
        self.answers.clear()

    def refunded(self, payment):
        standing = [refund for refund in _of(self.refunds, payment) if refund["status"] not in _FAILED]
        return sum(refund["amount"] for refund in standing)

    def get(self, path, query):
        if path.startswith("/v1/payment_intents/"):
            payment = self.payments.get(path.rpartition("/")[2])
            return (200, payment) if payment else _error(404, "No such payment_intent")
        listed = {"/v1/refunds": self.refunds, "/v1/disputes": self.disputes}[path]
        newest_first = _of(listed, query["payment_intent"])[::-1]
        start = [None, *(case["id"] for case in newest_first)].index(query.get("starting_after"))
        end = start + _PAGE_SIZE
        page = {"object": "list", "url": path, "data": newest_first[start:end]}
        return 200, page | {"has_more": end < len(newest_first)}

    def post_refund(self, key, form):
        if key not in self.answers:
            self.answers[key] = (form, self._create_refund(form))
        first_form, answer = self.answers[key]
        return answer if form == first_form else _error(400, "The key was used with other parameters")

    def _create_refund(self, form):
        payment = form["payment_intent"]
        amount = int(form["amount"])
        for dispute in _of(self.disputes, payment):
            if not dispute["status"].startswith(_REFUNDABLE_DISPUTES):
                return _error(400, "The charge has been charged back; cannot issue a refund")
        if not 0 < amount <= self.payments[payment]["amount_received"] - self.refunded(payment):
            return _error(400, "The amount is greater than the unrefunded amount")
        marks = {name[9:-1]: value for name, value in form.items() if name.startswith("metadata[")}
        return 200, dict(self.refund(payment, amount, marks))


def _of(cases, payment):
    return [case for case in cases if case["payment_intent"] == payment]


def _error(status, message):
    return status, {"error": {"type": "invalid_request_error", "message": message}}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        self._answer(*self.server.stripe.get(url.path, dict(parse_qsl(url.query))))

    def do_POST(self):
        assert self.path == "/v1/refunds"
        mock = self.server.stripe
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        answer = mock.post_refund(self.headers["Idempotency-Key"], form)
        if mock.loses_answer:
            mock.loses_answer = False
        else:
            self._answer(*answer)

    def _answer(self, status, body):
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        pass


@contextmanager
def running_stripe():
    with HTTPServer(("127.0.0.1", 0), _Handler) as server, patch.dict(os.environ, no_proxy="127.0.0.1"):
        server.stripe = MockStripe(f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.stripe
        finally:
            server.shutdown()
