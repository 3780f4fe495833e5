"""Operator actions: verify a seller, and withdraw a seller's verification."""

from collections.abc import Sequence
from datetime import datetime
from typing import Annotated

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context, ExecutedProposal
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result, moment
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.errors import CommandFailed
from holdfast.office.sellers.actions import SELLER_UNVERIFIED, SELLER_VERIFIED
from holdfast.office.sellers.records import read_enrolment
from ledger.ids import new_id
from ledger.states import Verification
from workers.payout.gate.reports import with_stop_report
from workers.payout.gate.store import find_open_transfers
from workers.payout.identity.destinations.store import find_seller
from workers.payout.identity.verification import store
from workers.payout.identity.verification.handlers import lock_verdicts, record_verdicts
from workers.payout.identity.verification.names import decrypt_name


class _RecordVerdict(Command):
    shop: fields.ShopArgument
    seller: fields.SellerArgument
    why: fields.RequiredReasonOption

    def _result(self, context: Context, what: str, *, changed: bool = True) -> Result:
        is_required = store.find_verification(context.connection, self.shop, self.seller) is not None
        return Result(
            {"shop": self.shop, "seller": self.seller, "changed": changed},
            f"seller {self.seller} of {self.shop} {what}",
            warning=None
            if is_required
            else f"payouts ignore this until `holdfast shop update {self.shop} --verification required`",
        )


class VerifySeller(_RecordVerdict, EndsStop):
    """
    Record that a seller's identity is verified, so that they can be paid.

    It does not lift a freeze. The last verified name is kept. If there is none, the first payout to each bank
    account needs manual review.
    """

    policy = Policy(
        "seller verify", Approval.TWO, "verifying a seller", uses=Resource.DATABASE | Resource.VAULT
    )
    example = "acme s-1 --reference case-4711 --why 'ticket 4711'"
    button = "verify the seller"
    review = Review(records=[read_enrolment])
    form = Form(
        "Verify a seller",
        "The seller can be paid, unless they are frozen. The last verified name is kept. If there is none,"
        " the first payout to each bank account needs manual review.",
    )

    reference: Annotated[fields.ExternalId, Option(help="Your id for the case. It is logged: give no name.")]
    valid_until: Annotated[
        fields.Instant | None,
        Option(metavar="TIME", help="When the verification expires (RFC 3339 or a date)."),
    ] = None

    @property
    def stop(self) -> Stop:
        actions = {
            SELLER_VERIFIED: "verified the seller",
            SELLER_UNVERIFIED: "withdrew the seller's verification",
        }
        return Stop(f"{self.shop}/{self.seller}", actions)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        work = context.work
        vault = context.session.vault
        now = lock_verdicts(work)
        if self.valid_until is not None and self.valid_until <= now:
            raise CommandFailed("--valid-until has passed: give a later time")
        earlier = store.list_verdicts(work.connection, self.shop, self.seller)
        _refuse_later_verdicts(earlier, context.session.request, now=now)
        last = next(
            (verdict for verdict in reversed(earlier) if verdict.status == Verification.VERIFIED), None
        )
        name = last and decrypt_name(vault, last)
        standing = store.find_verdict(work.connection, self.shop, self.seller)
        if (
            standing is not None
            and standing.state == Verification.VERIFIED
            and standing.reference == self.reference
            and standing.valid_until == self.valid_until
        ):
            return self._result(context, "is verified already; nothing is changed", changed=False)
        store.lift_revocation(work.connection, self.shop, self.seller, now=now)
        verdict = store.IdentityVerdict(
            verdict_id=new_id(),
            shop_id=self.shop,
            seller_id=self.seller,
            status="verified",
            decided_at=now,
            valid_until=self.valid_until,
            reference=self.reference,
            event_id=None,
        )
        record_verdicts(work, vault, [(verdict, name)], now=now)
        details = {
            "before": standing.state if standing else Verification.UNVERIFIED,
            "reference": self.reference,
            "valid_until": self.valid_until,
            "name": "none" if name is None else "unchanged",
        }
        context.record(SELLER_VERIFIED, f"{self.shop}/{self.seller}", details)
        until = f" until {moment(self.valid_until)} UTC" if self.valid_until else ""
        return self._result(context, f"is verified{until}")


def _refuse_later_verdicts(
    verdicts: Sequence[store.NamedVerdict], request: ExecutedProposal | None, *, now: datetime
) -> None:
    """Refuse if a later verdict would win, or if a negative one was recorded since the proposal."""
    for verdict in verdicts:
        if verdict.decided_at >= now:
            raise CommandFailed(
                f"a verdict dated {moment(verdict.decided_at)} UTC would outrank this one:"
                " try again after that"
            )
        if (
            request
            and verdict.status == Verification.UNVERIFIED
            and verdict.recorded_at > request.proposed_at
        ):
            raise CommandFailed(
                f"a verdict `unverified` was recorded at {moment(verdict.recorded_at)} UTC, after this was"
                " proposed: check it, and propose again"
            )


class UnverifySeller(_RecordVerdict):
    """
    Withdraw a seller's verification, which stops their payouts.

    No verdict from the shop or a provider overrides this. It stands until two operators verify the seller.
    """

    policy = Policy("seller unverify", Approval.ONE, area=Area.SENDERS)
    example = "acme s-1 --why 'ticket 4711'"
    form = Form("Withdraw a seller's verification")

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        work = context.work
        if find_seller(work.connection, self.shop, self.seller) is None:
            raise CommandFailed(f"shop {self.shop} has no seller {self.seller}")
        now = lock_verdicts(work)
        standing = store.find_verdict(work.connection, self.shop, self.seller)
        if standing and standing.by_operators and standing.state == Verification.UNVERIFIED:
            context.record(SELLER_UNVERIFIED, f"{self.shop}/{self.seller}", {"repeated": True})
            return self._result(context, "is unverified already; your reason is logged", changed=False)
        verdict = store.IdentityVerdict(
            verdict_id=new_id(),
            shop_id=self.shop,
            seller_id=self.seller,
            status="unverified",
            decided_at=now,
            valid_until=None,
            reference=None,
            event_id=None,
        )
        record_verdicts(work, None, [(verdict, None)], now=now)
        before = standing.state if standing else Verification.UNVERIFIED
        context.record(SELLER_UNVERIFIED, f"{self.shop}/{self.seller}", {"before": before})
        result = self._result(context, "is unverified until two operators run `holdfast seller verify`")
        return with_stop_report(
            work.connection, result, find_open_transfers(work.connection, self.shop, self.seller)
        )
