"""A shop that requires passkeys, its seller Ada, and a thief who has the shop's key and her password."""

from types import SimpleNamespace

from holdfast.office.sellers.password_commands import ResetPassword
from holdfast.office.shops.terms.commands import UpdateShop
from tests.integration.holdfast.sellers.market import Bank, Market
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD
from tests.workflow_support.passkeys import Device
from tests.workflow_support.schedules import allow_schedules

NEW = "an entirely new one"
THIEF = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Ada Seller"}
REQUIRED = "passkey_required"


def copied_from(event):
    """Return a signer that repeats this request's signature."""
    return SimpleNamespace(sign=lambda _sealed: event.data.passkey_signature)


class Shop(Market):
    """Ada has an account and 1,000.00, and no passkey until `protect`."""

    def __init__(self, make_harness):
        super().__init__(make_harness(Bank()))
        self.phone = Device()
        self.sell(self.enrol("ada"), 100_000)
        allow_schedules(self.harness, self.shop)

    def set_term(self, *, on=True):
        return execute(self.harness, UpdateShop(shop=self.shop, require_passkey=on))

    def protect(self):
        self.set_term()
        assert self.send(self.platform.sets_passkey("ada", self.phone)) == "passkey_set"
        return self

    def answer(self, event):
        """Return the data of the event's latest answer."""
        return [
            emitted.data
            for emitted in self.harness.emitted
            if emitted.data.get("event_id") == event.envelope.id
        ][-1]

    def outcome(self, event):
        return self.answer(event).get("reason") or self.answer(event).get("change")

    def send(self, event):
        self.harness.send_seller_requests(event)
        return self.outcome(event)

    def adds(self, destination_id="d-2", **request):
        return self.platform.enrols("ada", destination_id=destination_id, destination=THIEF, **request)

    def changes(self, password=PASSWORD, **signed):
        """Return one of each guarded request, in an order in which all can succeed."""
        return [
            self.adds(password=password, **signed),
            self.platform.sets_schedule("ada", currency="EUR", password=password, **signed),
            self.platform.removes_destination("ada", "d-1", password=password, **signed),
            self.platform.changes_password("ada", old=password, new=password, **signed),
            self.platform.sets_passkey("ada", Device(), password=password, **signed),
        ]

    def try_changes(self, password=PASSWORD, **signed):
        return {self.send(request) for request in self.changes(password, **signed)}

    def try_withdrawal(self, destination_id="d-1", password=PASSWORD):
        """Return why 1.00 is not paid, even after any cooling-off; None if it is."""
        request = self.platform.withdraws(
            "ada", 100, currency="EUR", destination_id=destination_id, password=password
        )
        id_ = request.data.withdrawal_id
        self.harness.seller_withdraws(request)
        self.harness.end_cooling_off(id_)
        self.harness.fire_timers("resume_withdrawal")
        *_, last = (event for event in self.harness.emitted if event.data.get("withdrawal_id") == id_)
        return None if last.type == "payout.settled" else last.data["reason"]

    def decide_reset(self, by, **options):
        command = ResetPassword(shop=self.shop, seller="ada", why="lost phone", **options)
        return execute(self.harness, command, operator=by).data["reset"]

    def open_reset(self):
        request = self.platform.requests_reset("ada")
        self.send(request)
        self.decide_reset("ben", event=request.envelope.id, identity_check="video call")
        assert self.decide_reset("cy", event=request.envelope.id) == "open"

    def stored(self, column, seller="ada"):
        query = f"SELECT (SELECT {column} FROM sellers WHERE (shop_id, seller_id) = (:shop, :seller))"
        return self.harness.value(query, shop=self.shop, seller=seller)

    def update(self, assignments, **values):
        statement = f"UPDATE sellers SET {assignments} WHERE (shop_id, seller_id) = (:shop, 'ada')"
        self.harness.execute(statement, shop=self.shop, **values)
