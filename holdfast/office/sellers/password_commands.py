"""Operator actions: lift a seller's lockout, and reset a forgotten password under dual control."""

from datetime import datetime
from typing import Annotated, Final

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, SecondCall
from accounting.actions.result import Result, utc
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.balances import read_seller_balances
from holdfast.office.payouts.facts import read_seller_facts
from holdfast.office.sellers.actions import (
    PASSWORD_RESET_CANCELLED,
    PASSWORD_RESET_DECLINED,
    PASSWORD_RESET_OPENED,
    PASSWORD_RESET_PROPOSED,
    SELLER_UNLOCKED,
)
from holdfast.office.sellers.records import read_enrolment
from infra.postgres.engine import read_now
from ledger.ids import SellerId
from ledger.names import is_same_person
from ledger.states import ScheduleEnd
from schemas.event_data import AGENT_ID_PREFIXES
from schemas.reasons import Reason
from schemas.seller_enrolled import SellerEnrolled
from schemas.seller_password_changed import SellerPasswordChanged
from schemas.seller_reset_requested import SellerResetRequested
from workers.payout.gate.reports import with_stop_report
from workers.payout.gate.store import find_open_transfers
from workers.payout.identity.destinations.store import find_seller
from workers.payout.identity.passkeys.store import requires_passkey
from workers.payout.identity.passwords import reset_store as store
from workers.payout.identity.passwords.decisions import REQUEST_MAX_AGE
from workers.payout.identity.passwords.reset_request_store import find_latest
from workers.payout.identity.passwords.store import find_sellers
from workers.payout.schedules.ending import end_schedules
from workers.payout.transfers.handlers import lock_payouts_of_seller
from workers.payout.withdrawals.processing import send_to_review

_REQUEST_TYPES: Final = {SellerEnrolled.TYPE, SellerPasswordChanged.TYPE}
_REQUEST_REASONS: Final = {
    Reason.WRONG_PASSWORD,
    Reason.LOCKED,
    Reason.SELLER_ERASED,
    Reason.PASSKEY_REQUIRED,
}
_ASK_AGAIN: Final = "ask the shop for a new request"


class UnlockSeller(EndsStop):
    """Lift a lockout caused by wrong passwords. Verify the seller's identity first."""

    policy = Policy("seller unlock", Approval.TWO, area=Area.SENDERS)
    example = "acme s-1 --why 'ticket 4711'"
    button = "unlock the seller"
    review = Review(records=[read_enrolment])
    form = Form("Unlock a seller", name="unlock")

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    why: fields.RequiredReasonOption

    @property
    def stop(self) -> Stop:
        # A further wrong password changes the lockout that the proposal showed, which fails it too.
        actions = {SELLER_UNLOCKED: "unlocked the seller", PASSWORD_RESET_OPENED: "reset the password"}
        return Stop(f"{self.shop}/{self.seller}", actions)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        who = f"seller {self.seller} of {self.shop}"
        lockout = store.lock_lockout(context.connection, self.shop, self.seller)
        if lockout is None:
            if find_seller(context.connection, self.shop, self.seller) is not None:
                raise CommandFailed(f"{who} has not enrolled and has no password to unlock")
            raise CommandFailed(f"shop {self.shop} has no seller {self.seller}")
        data = {"shop": self.shop, "seller": self.seller, "was_locked": not lockout.is_clear}
        if lockout.is_clear:
            return Result(data, f"{who} was not locked; nothing is changed")
        store.unlock_seller(context.connection, self.shop, self.seller)
        context.record(SELLER_UNLOCKED, f"{self.shop}/{self.seller}", lockout.as_details())
        return Result(
            data, f"{who} is unlocked; {lockout.failed_attempts} failed password attempts are cleared"
        )


class ResetPassword(Command):
    """
    Let a seller who forgot their withdrawal password set a new one.

    First have the shop confirm the seller's identity, and not by their login there. --event is the id of the
    seller's request, from the to-do list or `holdfast seller show`.

    After the second operator's approval the old password is invalid, payout schedules end, and all unsent
    withdrawals go to manual review. The seller then sets a new password, which starts a cooling-off period
    for withdrawals. If that does not happen within 72 hours, no password works until a new reset. An erased
    seller comes back the same way, and so does one who has lost a passkey: the new password removes it.

    After a reset with --identity-check, payouts to an account that was not paid before it go to manual
    review, until operators approve one.

    A request that was refused, or has ended undecided, keeps the seller out of batches of withdrawals. Once
    the shop has confirmed that the seller controls the account, decline it with --cancel and its --event.
    """

    policy = Policy(
        "seller reset-password",
        Approval.TWO_CALLS,
        area=Area.SENDERS,
        second_call=SecondCall(
            "password reset",
            ("shop", "seller", "event"),
            PASSWORD_RESET_PROPOSED,
            "seller reset-password",
            switches=("cancel",),
        ),
    )
    example = "acme s-1 --event db67953b-786a-452c-8f31-d3e686b53ce9 --why 'ticket 4711'"
    button = "reset the password"
    form = Form("Reset a seller's password", labels={"cancel": "Cancel the reset"})

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    event: Annotated[
        fields.ExternalId | None,
        Option(
            metavar="ID",
            help="The id of the request: a seller.reset_requested event, or a seller.enrolled event with the"
            " new password that was rejected.",
        ),
    ] = None
    identity_check: Annotated[
        fields.Text | None,
        Option(
            metavar="TEXT",
            help="How the shop confirmed the seller's identity, without personal data. The first operator"
            " must give it for seller.reset_requested, for any event from the seller page, and if the seller"
            " has a passkey or the shop requires one.",
        ),
    ] = None
    cancel: Annotated[
        bool,
        Option(
            help="Decline the open request, or cancel an unfinished reset. With --event, decline only that"
            " request, even if it has ended. Needs one operator."
        ),
    ] = False
    why: fields.RequiredReasonOption

    def check(self) -> None:
        if not self.cancel and self.event is None:
            raise BadUsage("give --event ID, --cancel, or both")

    def facts(self, connection: Connection) -> Facts:
        request = find_latest(connection, self.shop, self.seller)
        balances = read_seller_balances(connection, self.shop, {self.seller})
        available = ", ".join(
            money(balance.available, balance.currency) for balance in balances if balance.available
        )
        facts = read_seller_facts(connection, self.shop, self.seller)
        if request:
            facts.append(("Last request for a reset", utc(request.requested_at)))
        for undecided in store.find_undecided(connection, self.shop, self.seller):
            refused = ", refused" if undecided.is_refused else ""
            facts.append(("Undecided request", f"event {undecided.event_id}, {utc(undecided.at)}{refused}"))
        facts.append(("Available", available or "nothing"))
        return facts

    def execute(self, context: Context) -> Result:
        connection = context.work.connection
        by = context.operator
        context.require_shop(self.shop)
        lockout = store.lock_lockout(connection, self.shop, self.seller)
        if lockout is None:
            raise CommandFailed(f"shop {self.shop} has no seller {self.seller}")
        now = read_now(connection)
        if self.event is None:
            return self._cancel(context, now)
        if self.cancel:
            return self._decline(context, self.event, now)
        reset = self._find_proposal(connection, self.event, lockout, now)
        maker = context.first_approver
        if reset is None or maker is None:
            return self._propose(context, self.event, now)
        if is_same_person(maker, by):
            return self._result(
                "proposed", f"{by} has already proposed the reset; it needs a second operator"
            )
        check = self.identity_check or reset.identity_check
        # The seller may have registered a passkey since the proposal.
        self._require_check_for_passkey(connection, check)
        until = store.open_reset(
            connection,
            self.shop,
            self.seller,
            reset.reset_id,
            by=by,
            why=self.why,
            identity_check=check,
            now=now,
        )
        details = {"event_id": self.event, "first_name": maker, "valid_until": until, **_as_details(check)}
        context.record(PASSWORD_RESET_OPENED, self._subject, {**details, "was": lockout.as_details()})
        return self._stop_payouts(context, until)

    @property
    def _subject(self) -> str:
        return f"{self.shop}/{self.seller}"

    def _cancel(self, context: Context, now: datetime) -> Result:
        if not (ended := store.cancel_resets(context.connection, self.shop, self.seller, now=now)):
            return self._report_undecided(context, "none", "no reset is proposed or open; nothing is changed")
        context.record(PASSWORD_RESET_CANCELLED, self._subject, {"ended": ended})
        seller = find_seller(context.connection, self.shop, self.seller)
        is_valid = seller is not None and not seller.password_reset_lapsed
        old = "is valid" if is_valid else "stays invalid, because an earlier reset has lapsed"
        return self._report_undecided(context, "cancelled", f"the reset is cancelled; the old password {old}")

    def _decline(self, context: Context, event: str, now: datetime) -> Result:
        connection = context.connection
        undecided = store.find_undecided(connection, self.shop, self.seller)
        if event in {request.event_id for request in undecided}:
            store.decline_reset(connection, self.shop, self.seller, event, now=now)
            # Not `password_reset_cancelled`, from which a replay concludes that an approved reset is void.
            context.record(PASSWORD_RESET_DECLINED, self._subject, {"event_id": event})
            return self._report_undecided(context, "cancelled", f"request {event} is declined")
        raise CommandFailed(
            f"event {event}: it is not an undecided request of this seller; `holdfast seller show` names"
            " those. To undo an approved reset, give --cancel without --event"
        )

    def _report_undecided(self, context: Context, state: str, text: str) -> Result:
        if undecided := store.find_undecided(context.connection, self.shop, self.seller):
            text += (
                f". Still undecided: {', '.join(request.event_id for request in undecided)}. If the shop"
                " confirms that the seller controls the account, decline each with --cancel --event ID"
            )
        return self._result(state, text)

    def _propose(self, context: Context, event: str, now: datetime) -> Result:
        connection = context.connection
        by = context.operator
        check = self.identity_check
        request = store.find_request(connection, self.shop, event)
        is_by_seller = request is not None and request.type == SellerResetRequested.TYPE
        if check is None and (is_by_seller or event.startswith(AGENT_ID_PREFIXES)):
            raise CommandFailed(
                f"event {event}: anybody with the seller's login at the shop can send it. Ask the shop to"
                " confirm the seller's identity in another way, and record how with --identity-check"
            )
        self._require_check_for_passkey(connection, check)
        store.propose_reset(
            connection, self.shop, self.seller, event, by=by, why=self.why, identity_check=check, now=now
        )
        context.record(PASSWORD_RESET_PROPOSED, self._subject, {"event_id": event, **_as_details(check)})
        return self._result("proposed", f"{by} proposed to reset the password; it needs a second operator")

    def _require_check_for_passkey(self, connection: Connection, check: str | None) -> None:
        """Whoever uses the reset replaces the passkey too, so the shop must have confirmed who asks."""
        key = (self.shop, self.seller)
        if check is None and (
            find_sellers(connection, [key])[key].passkey or requires_passkey(connection, self.shop)
        ):
            raise CommandFailed(
                f"seller {self.seller} of {self.shop} has or needs a passkey, and whoever uses the reset can"
                " set it. Ask the shop to confirm the seller's identity, and record how with --identity-check"
            )

    def _stop_payouts(self, context: Context, until: datetime) -> Result:
        """Stop what the old password has started, and report the reset."""
        connection = context.connection
        text = "the old password is invalid, and the shop can enrol a new one"
        text += f" until {until:%Y-%m-%d %H:%M:%S} UTC"
        if waiting := send_to_review(context.work, (self.shop, self.seller)):
            text += f"; {waiting} of its withdrawals now wait for review (`holdfast withdrawal list`)"
        # The gate now holds the accepted withdrawals. Locking them waits for submissions in progress.
        lock_payouts_of_seller(connection, self.shop, self.seller)
        if end_schedules(context.work, (self.shop, self.seller), ScheduleEnd.PASSWORD_CHANGED):
            text += "; its scheduled payouts have ended"
        return with_stop_report(
            connection, self._result("open", text), find_open_transfers(connection, self.shop, self.seller)
        )

    def _find_proposal(
        self, connection: Connection, event: str, lockout: store.Lockout, now: datetime
    ) -> store.Reset | None:
        """Validate the shop's request, and return the reset that is proposed for it, if any."""
        request = store.find_request(connection, self.shop, event)
        problem = _validate_request(request, seller=self.seller, lockout=lockout, now=now)
        reset = store.find_reset(connection, self.shop, event)
        if reset is not None and (reset.cancelled or reset.valid_until is not None):
            problem = f"that event has already been decided: {_ASK_AGAIN}"
        if problem is None and request is not None and request.type == SellerResetRequested.TYPE:
            latest = find_latest(connection, self.shop, self.seller)
            if latest is None or latest.event_id != event or not latest.is_open(now):
                problem = "it is not this seller's open request; `holdfast seller show` names that"
        if problem is not None:
            raise CommandFailed(f"event {event}: {problem}")
        return reset

    def _result(self, state: str, text: str) -> Result:
        data = {"shop": self.shop, "seller": self.seller, "reset": state}
        return Result(data, f"seller {self.seller} of {self.shop}: {text}")


def _as_details(identity_check: str | None) -> dict[str, str]:
    return {} if identity_check is None else {"identity_check": identity_check}


def _validate_request(
    request: store.ResetRequest | None, *, seller: SellerId, lockout: store.Lockout, now: datetime
) -> str | None:
    """Return why an event is not a valid reset request of the shop; None if it is one."""
    if request is None:
        return "the shop has sent no such event"
    if request.type != SellerResetRequested.TYPE and (
        request.type not in _REQUEST_TYPES
        or request.seller_id != seller
        or request.reason not in _REQUEST_REASONS
    ):
        return (
            "it is not an event of this seller that was rejected for its password: ask the shop"
            " to publish seller.enrolled with the new password, and to give you that event's id"
        )
    if request.received_at <= lockout.password_changed_at:
        return f"the password was changed after that event: {_ASK_AGAIN}"
    if request.received_at < now - REQUEST_MAX_AGE:
        return f"that event is more than {REQUEST_MAX_AGE.days} days old: {_ASK_AGAIN}"
    return None
