"""A thief with the shop's key and the password gains nothing from a real restore that loses passkeys."""

from dataclasses import dataclass, field

import pytest

from tests.recovery.restored_system import an_order, database_time, enrol, report, wait_until_booked
from tests.workflow_support.http_api import ACCOUNT, HttpShop, running_api
from tests.workflow_support.outsider import Shop, fresh, order_data
from tests.workflow_support.passkey_thief import (
    REFUSED,
    a_shop_with_schedules,
    copier_of_last_signature,
    guarded_changes,
)
from tests.workflow_support.passkeys import Device
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import WORKERS, sql

# By what the restore loses: the first passkey, its replacement, or the whole enrolment.
SELLERS = ("registered", "replaced", "new")
ADDED = "destination_added"
AMOUNT = 1_000


@dataclass
class Market:
    """One shop, its sellers and their thief."""

    http: HttpShop
    shop: Shop
    devices: dict = field(default_factory=lambda: {seller: Device() for seller in SELLERS})
    old_device: Device = field(default_factory=Device)
    forgeries: dict = field(default_factory=dict)
    """What the thief signs with, by seller."""
    expected: dict = field(default_factory=dict)
    """The outcome that each request since the restore point would have without a restore."""
    withdrawals: list = field(default_factory=list)
    uses_http: bool = False

    def require_passkeys(self, system):
        system.holdfast("shop", "update", self.shop.id, "--require-passkey")

    def expect(self, event_id, outcome):
        self.expected[event_id] = outcome

    def register_the_old_device(self):
        self.expect(self.shop.sets_passkey("replaced", self.old_device), "passkey_set")
        self.check_outcomes()

    def register_the_devices(self):
        shop = self.shop
        devices = self.devices
        self.expect(shop.sets_passkey("registered", devices["registered"]), "passkey_set")
        self.expect(
            shop.sets_passkey("replaced", devices["replaced"], signed_by=self.old_device), "passkey_set"
        )
        self.expect(shop.enrols("new", registers=devices["new"]), "enrolled")
        self.check_outcomes()
        for seller in SELLERS:
            self.expect(shop.enrols(seller, destination_id="d-2", signed_by=devices[seller]), ADDED)
            self.forgeries[seller] = [None, copier_of_last_signature(shop)]
            # A refusal must survive the replay too.
            self.expect(shop.enrols(seller, destination_id="thief"), REFUSED)
        self.forgeries["replaced"].append(self.old_device)

    def send_by_next_channel(self, type_, event_id, data):
        self.uses_http = not self.uses_http
        if self.uses_http:
            response = self.http.post(type_, data, event_id)
            assert response.status_code in {202, 422}, response.text
        else:
            self.shop.send_event(type_, data, event_id=event_id)

    def send_newer_requests(self):
        """The thief tries everything and withdraws, and each seller adds an account. Return the ids."""
        shop = self.shop
        sent = {}
        for seller in SELLERS:
            # This would be a valid first enrolment of the seller whom the database has lost.
            sent[shop.enrols(seller, destination_id=fresh("thief"), registers=Device())] = REFUSED
            for device in self.forgeries[seller]:
                for type_, id_, data in guarded_changes(shop, seller, device):
                    self.send_by_next_channel(type_, id_, data)
                    sent[id_] = REFUSED
            sent[shop.enrols(seller, destination_id=fresh("d"), signed_by=self.devices[seller])] = ADDED
            self.withdrawals.append(shop.withdraws(seller, AMOUNT))
        self.expected |= sent
        return list(sent)

    def check_outcomes(self):
        assert self.shop.wait_for_outcomes(self.expected, timeout_s=300) == self.expected
        for withdrawal in self.withdrawals:
            self.shop.wait_for_event("payout.settled", withdrawal_id=withdrawal, timeout_s=300)


@pytest.fixture
def api(system, tmp_path):
    with running_api(system, tmp_path, api_wait_seconds=0.05) as running:
        yield running


def lose_the_registrations(system, postgres, kept, *others):
    """Trade up to the outage, and return the restore point. Only `kept` requires passkeys by then."""
    for market in (kept, *others):
        enrol(market.shop, "registered", "replaced")
        an_order(system, market.shop, dict.fromkeys(SELLERS, 9_000))
    kept.require_passkeys(system)
    kept.register_the_old_device()
    kept.expected.clear()
    postgres.back_up()
    restore_point = database_time(postgres)

    # The replay stands still at this order for as long as the payment worker is down.
    kept.shop.send_event("order.paid", order := order_data())
    kept.shop.wait_for_event("order.held", order_id=order["order_id"])
    for market in others:
        market.expect(market.shop.enrols("before-the-term"), "enrolled")
        market.check_outcomes()
        market.require_passkeys(system)
        market.register_the_old_device()
    for market in (kept, *others):
        market.register_the_devices()
    for market in (kept, *others):
        market.check_outcomes()
    postgres.archive_all()
    for name in WORKERS:
        system.processes[name].kill()
    for market in (kept, *others):
        market.shop.count_received("seller.accepted")
        market.shop.received.clear()
    return restore_point


@pytest.mark.release
@pytest.mark.timeout(1200)
def test_restore_does_not_let_a_thief_bypass_a_passkey(system, postgres, api):
    """
    Of three shops, one still requires passkeys after the restore and two have lost that setting.
    Operators turn the setting on again for one of the two during the replay.
    """
    markets = [Market(*a_shop_with_schedules(system, api)) for _ in range(3)]
    restore_point = lose_the_registrations(system, postgres, *markets)

    def send_newer_requests():
        return [id_ for market in markets for id_ in market.send_newer_requests()]

    in_the_outage = send_newer_requests()
    api.stop()
    postgres.restore(restore_point)
    assert sql(system, "SELECT count(*) FROM shops WHERE require_passkey") == [(1,)]
    assert sql(system, "SELECT count(passkey_id) FROM sellers") == [(1,)]
    early = [api, *(system.processes[name] for name in WORKERS if name not in {"relay", "payment"})]
    for process in early:
        process.start()
    for process in early:
        process.wait_until_ready()
    wait_until_booked(system, in_the_outage + send_newer_requests())
    system.processes["relay"].start()
    eventually(lambda: sql(system, "SELECT state FROM replays") == [("in_order",)], "the replay has begun")
    markets[-1].require_passkeys(system)
    wait_until_booked(system, send_newer_requests())
    assert sql(system, "SELECT state FROM replays") == [("in_order",)]
    system.processes["payment"].start()

    for market in markets:
        market.shop.wait_for_outcomes(market.expected, timeout_s=300)
    eventually(lambda: sql(system, "SELECT state FROM replays") == [("finished",)], "the replay has ended")
    # Operators' actions were lost, so payouts do not resume by themselves.
    system.holdfast_of_the_owner(("recover", "resume", "--operator=ada", "--second-operator=ben", "--why=x"))
    send_newer_requests()
    for market in markets:
        market.check_outcomes()
    paid = [(transfer["destination"]["iban"], transfer["amount"]) for transfer in system.transfers_at_bank()]
    assert paid == [(ACCOUNT["iban"], AMOUNT)] * sum(len(market.withdrawals) for market in markets)
    assert report(system) == (True, {})
    assert system.broken_promises() == []
