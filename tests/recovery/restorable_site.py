"""A shop and its sellers on a database that is restored to a chosen moment, and operators' remedies."""

from tests.recovery.restored_system import database_time, report
from tests.workflow_support.events import PASSWORD
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import WORKERS, sql

NEW = "an entirely new one"
WHY = ("--why", "restored")
BY_TWO = (*WHY, "--operator", "ada", "--second-operator", "ben")
RESUME = ("recover", "resume", *BY_TWO)


class Site:
    """A shop whose sellers' accounts each have a holder name of their own, and a restore."""

    def __init__(self, system, postgres, *terms):
        self.system = system
        self.postgres = postgres
        self.shop = system.a_shop(*terms)

    def ask(self, type_, outside, **secret):
        event_id, data = self.shop.seals(outside, **secret)
        return self.shop.send_event(type_, data, event_id=secret.get("event_id", event_id))

    def accepted(self, event_id):
        self.shop.wait_for_event("seller.accepted", event_id=event_id)
        return event_id

    def enrol(self, *sellers, destination_id="d-1"):
        asked = [
            self.ask(
                "seller.enrolled",
                {"seller_id": seller, "destination_id": destination_id},
                password=PASSWORD,
                destination={"type": "iban", "iban": "DE89370400440532013000", "holder_name": seller},
            )
            for seller in sellers
        ]
        for event_id in asked:
            self.accepted(event_id)

    def withdraw(self, withdrawal_id, seller, amount, destination_id="d-1", password=PASSWORD):
        outside = {"withdrawal_id": withdrawal_id, "seller_id": seller, "amount": amount, "currency": "CNY"}
        return self.ask(
            "withdrawal.requested", outside | {"destination_id": destination_id}, password=password
        )

    def change_password(self, seller):
        changed = {"old_password": PASSWORD, "new_password": NEW}
        return self.accepted(self.ask("seller.password_changed", {"seller_id": seller}, **changed))

    def junk(self, event_id, seller):
        self.shop.send_event(
            "seller.password_changed", {"seller_id": seller, "sealed": "x"}, event_id=event_id
        )

    def mark_restore_point(self):
        self.restore_point = database_time(self.postgres)

    def fail(self):
        last = "SELECT max(at) FROM high_water_marks WHERE at > %s"
        now = database_time(self.postgres)
        eventually(lambda: sql(self.system, last, now) != [(None,)], "a checkpoint covers everything")
        self.postgres.archive_all()
        for name in WORKERS:
            self.system.processes[name].kill()

    def restore(self, *, without=()):
        self.postgres.restore(self.restore_point)
        self.shop.count_received("payout.settled")
        self.shop.received.clear()
        for name in set(WORKERS) - set(without):
            self.system.processes[name].start()

    def await_replay(self, state="finished"):
        query = "SELECT state FROM replays"
        eventually(lambda: sql(self.system, query) == [(state,)], f"the replay is {state}", timeout_s=300)

    def run(self, *commands):
        self.system.holdfast_of_the_owner(*commands)

    def by_each(self, *command):
        self.run(*((*command, *WHY, "--operator", name) for name in ("ada", "ben")))

    def reject(self, withdrawal_id):
        self.by_each("withdrawal", "reject", self.shop.id, withdrawal_id, "--amount-only")

    def repeat_password(self, seller):
        """The remedy for a lost request of a seller, up to the new password."""
        request = self.shop.send_event("seller.reset_requested", {"seller_id": seller})
        self.shop.wait_for_event("seller.reset_pending", event_id=request)
        check = ("--event", request, "--identity-check", "a video call")
        self.by_each("seller", "reset-password", self.shop.id, seller, *check)
        self.accepted(self.ask("seller.password_changed", {"seller_id": seller}, new_password=NEW))

    def paid(self):
        """Return the amounts that the bank has paid, in order."""
        return [transfer["amount"] for transfer in self.system.transfers_at_bank()]

    def money(self, *sellers):
        """Return each seller's balance less debt."""
        balances = [self.system.balances(self.shop, seller) for seller in sellers]
        return [
            balance["available"] + balance["held"] + balance["in_payout"] - balance.get("owed", 0)
            for balance in balances
        ]

    def displaced(self):
        is_ok, decisions = report(self.system)
        assert not is_ok
        return {
            decision["subject"].split()[1]: decision["detail"] for decision in decisions["event_displaced"]
        }
