"""The card provider of a shop on a running `System`."""

import json
from contextlib import closing

from tests.workflow_support.cards import line, notice_reported, parts_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import Amqp, Message, fresh, now, order_data, signed
from tests.workflow_support.system import sql


class Provider:
    def __init__(self, system, shop):
        self._system = system
        self._shop = shop
        self.name = fresh("psp")
        system.holdfast("provider", "add", self.name, "--shop", shop.id, "--format", "generic")

    def order_data(self, **changes):
        return order_data(provider=self.name, provider_reference=fresh("pi"), **changes)

    def notify(self, order, *case, **changes):
        """Have the shop pass on a webhook; return the event's id."""
        data = notice_reported(self._shop.id, order, *case, **changes).envelope.data
        return self._shop.send_event("notice.reported", data)

    def settle(self, *lines):
        """Report and pay lines, each given as kind, order and gross amount; wait until they are booked."""
        settlement_id = fresh("po")
        reported = [line(*fields) for fields in lines]
        [part] = parts_of(self.name, settlement_id, reported)
        self._send("provider.settled", part)
        entry = {"bank_reference": settlement_id, "amount": abs(part["net"]), "currency": part["currency"]}
        if part["net"] > 0:
            self._system.buyers_pay(entry)
        else:
            debit = {"booked_at": now(), "statement_line": fresh("line"), "reason": "recalled"}
            self._send("bank.debited", entry | debit)
        booked = "SELECT count(*) FROM settlement_lines WHERE line_id = ANY(%s) AND bookings > 0"
        ids = [settled["line_id"] for settled in reported]
        wait_until(lambda: sql(self._system, booked, ids) == [(len(ids),)], what="the lines are booked")

    def _send(self, type_, data):
        event = {"specversion": "1.0", "id": fresh("e"), "source": "/banks/sim", "type": type_, "time": now()}
        body = json.dumps(event | {"datacontenttype": "application/json", "data": data}).encode()
        with closing(Amqp(self._system.broker_url)) as connection:
            connection.publish(Message(body, type_, signed(self._system.bank_key, event["id"], body)))
