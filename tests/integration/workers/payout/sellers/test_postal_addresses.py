"""A destination's postal address is stored encrypted and reaches the bank connector."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from banks.wire import TRANSFER
from infra.crypto.destinations import destination_context
from schemas.postal_address import PostalAddress
from tests.workflow_support.events import DESTINATION, fresh
from workers.payout.bank import HttpBank

ADDRESS = {"street": "Bahnhofstrasse", "building_number": "12", "town": "Z\u00fcrich", "country": "CH"}


def post_to_refusing_connector(instruction):
    """Submit over HTTP to a connector that quotes the request in its refusal; return request and answer."""
    bodies = []

    class Connector(BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
            refusal = {"error": "invalid_request", "field": "town", "reason": "no Bahnhofstrasse there"}
            body = json.dumps(refusal).encode()
            self.send_response(400)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer(("127.0.0.1", 0), Connector) as server:
        thread = threading.Thread(target=server.handle_request, daemon=True)
        thread.start()
        bank = HttpBank(f"http://127.0.0.1:{server.server_port}", timeout_s=10)
        answer = bank.submit(instruction)
        bank.close()
        thread.join()
    return bodies[0], answer


def enrol(harness, platform, seller, **more):
    [emitted] = harness.send_seller_requests(platform.enrols(seller, destination=DESTINATION | more))
    return emitted


def test_address_reaches_the_connector_and_is_not_stored_in_clear(harness, platform):
    seller = fresh("s")
    assert enrol(harness, platform, seller, address=ADDRESS).type == "seller.accepted"
    harness.released_order(platform.shop, splits={seller: 500})
    harness.seller_withdraws(platform.withdraws(seller, 500))
    [instruction] = harness.bank.submitted
    body, answer = post_to_refusing_connector(instruction)
    assert TRANSFER.validate_json(body).creditor_address == PostalAddress(**ADDRESS)
    assert json.loads(body)["destination"] == DESTINATION
    [row] = harness.execute("SELECT * FROM destinations WHERE seller_id = :s", s=seller)
    assert "invalid_request" in answer.detail
    assert (
        "Bahnhofstrasse" not in f"{bytes(row.details_encrypted)!r} {row.masked} {instruction} {answer.detail}"
    )


def test_destination_without_an_address_is_stored_and_sent_without_an_address_field(harness, platform):
    seller = harness.a_seller(platform, available=500)
    stored = harness.value("SELECT details_encrypted FROM destinations WHERE seller_id = :s", s=seller)
    details = harness.vault.decrypt(bytes(stored), destination_context(platform.shop, seller, "d-1"))
    assert json.loads(details) == DESTINATION
    harness.seller_withdraws(platform.withdraws(seller, 500))
    body, _ = post_to_refusing_connector(harness.bank.submitted[0])
    assert b"address" not in body
    assert enrol(harness, platform, seller, address=ADDRESS).data["reason"] == "conflicting_duplicate"


@pytest.mark.parametrize(
    ("address", "field"),
    [
        ({"country": "CH"}, "address.town"),
        (ADDRESS | {"country": "ZZ"}, "address.country"),
        (ADDRESS | {"Bahnhofstrasse": "12"}, "address"),
        ("Bahnhofstrasse 12", "address"),
    ],
)
def test_bad_address_is_refused_by_field_without_its_value(harness, platform, address, field):
    seller = fresh("s")
    detail = enrol(harness, platform, seller, address=address).data["detail"]
    assert detail.startswith(f"sealed.destination.{field}: ")
    assert "Bahnhofstrasse" not in detail
