"""The operator command that approves a batch of withdrawals."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final, TypedDict

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING, Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy, Resource
from accounting.actions.result import Result, Table, utc
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.errors import NotYet
from holdfast.office.payouts.actions import WITHDRAWAL_BATCH_APPROVED
from holdfast.office.payouts.batches.decisions import Mentioned, explain_reasons, find_resets
from holdfast.office.payouts.batches.records import find_batch_list, read_batch
from holdfast.office.payouts.batches.selection import BatchSelection, lock_and_select
from infra.postgres.engine import read_now
from workers.payout.identity.destinations.accounts import find_shared_accounts
from workers.payout.identity.destinations.store import find_active_shops
from workers.payout.withdrawals.processing import resume_approved
from workers.payout.withdrawals.reviews import batch_store as store
from workers.payout.withdrawals.reviews.decisions import (
    LIMITS,
    RECENT,
    Cause,
    ReviewWarning,
    name_sellers,
)
from workers.payout.withdrawals.reviews.store import find_key_revoked_at
from workers.payout.withdrawals.store import PendingWithdrawal

# A freeze or a pause waits for the batch's transaction, so that must stay short.
MAX_WITHDRAWALS: Final = 2_000
_FALSE_ENROLMENTS: Final = (
    "the shop's limit guards against false enrolments: whoever has the shop's key can enrol as any seller"
    " who has not enrolled yet. The shop should confirm that these sellers enrolled themselves"
)


class BatchLists(TypedDict):
    """The lists that a proposal stores and the JSON output has. A withdrawal has the fields of `Listed`."""

    approved: list[dict[str, Any]]
    left_out: list[dict[str, Any]]
    """These also have `reasons`."""
    shared_accounts: list[list[str]]
    """For each shared account number, its sellers. The number itself must stay out of the action log."""
    warnings: dict[str, list[str]]
    """By id, the warnings besides limits of each approved withdrawal that has any."""


class ApproveWithdrawalBatch(Command):
    """
    Approve a shop's withdrawals that wait only for the shop's limit.

    Any that has another cause for review, or whose seller is frozen, in debt or has asked for a password
    reset, is left out and named. The proposal fixes the list, of at most 2,000 withdrawals. The approval
    checks each one again, and adds none. Cooling-off periods still apply.

    It examines each seller's oldest withdrawals first, against that seller's own limits. It lifts no refusal
    of an account, and ends no account's review. Each withdrawal counts towards the shop's limit on the day of
    its request. For later withdrawals, propose another batch once this one is decided.

    A script is not asked about the warnings, so it must read them from the proposal.
    """

    policy = Policy(
        "withdrawal approve-batch",
        Approval.TWO,
        "approving a batch of withdrawals",
        uses=Resource.DATABASE | Resource.VAULT,
    )
    example = "acme --currency EUR --why 'ticket 4711'"
    button = "pay these withdrawals"
    review = Review(
        records=[read_batch], template="proposed_batch.html", result_subject="shop", find_list=find_batch_list
    )
    is_compared = False
    form = Form("Approve withdrawals over the shop's limit")
    confirms_warnings = True

    shop: fields.ShopArgument
    currency: Annotated[fields.Currency, Option(help="The currency of the withdrawals (ISO 4217).")]
    why: fields.RequiredWhyOption

    def facts(self, connection: Connection) -> Facts:
        # A refusal that leaves the proposal open replaces its warning, but not these.
        facts = [("To rule out first", "false enrolments, which the shop's limit guards against")]
        revoked_at = find_key_revoked_at(connection, self.shop)
        if revoked_at is not None and revoked_at > read_now(connection) - RECENT:
            facts.insert(0, (WARNING, ReviewWarning(Cause.KEY_REVOKED, utc(revoked_at)).message))
        return facts

    def execute(self, context: Context) -> Result:
        self._require_no_stop(context)
        if context.approved_effect is None:
            found = store.find_in_review(
                context.connection, self.shop, self.currency, limit=MAX_WITHDRAWALS + 1
            )
            selection, batch = self._select(context, found[:MAX_WITHDRAWALS], None)
            warnings = _warn_of_selection(selection)
            if len(found) > MAX_WITHDRAWALS:
                warnings.append(f"only {MAX_WITHDRAWALS:,} withdrawals were examined: propose the rest later")
        else:
            selection, batch, warnings = self._select_again(context, context.approved_effect[0]["details"])
        approvable = selection.approvable
        totals = {
            "withdrawals": len(approvable),
            "amount": sum(pending.withdrawal.amount_minor for pending in approvable),
            "currency": self.currency,
            "cooling_off": self._approve(context, approvable),
        }
        if approvable:
            # The approval takes its list from `batch`, and the approver's page shows it.
            details = totals | {"left_out": len(batch["left_out"]), "batch": batch}
            if revocation := selection.find(Cause.KEY_REVOKED):
                details["key_revoked_at"] = max(revocation.values()).detail
            context.record(WITHDRAWAL_BATCH_APPROVED, self.shop, details)
        data = {"shop": self.shop, **totals, **batch}
        return Result(data, self._describe(data), warning="; ".join(warnings) or None)

    def _select_again(
        self, context: Context, details: Mapping[str, Any]
    ) -> tuple[BatchSelection, BatchLists, list[str]]:
        """Check a proposal's list again; also return a warning about what has dropped out of it."""
        proposed = details["batch"]
        sharing = {seller for group in proposed["shared_accounts"] for seller in group}
        listed = [store.Listed(**withdrawal) for withdrawal in proposed["approved"]]
        mentioned = Mentioned(sharing, find_resets(proposed), details.get("key_revoked_at"))
        selection, batch = self._select(context, listed, mentioned)
        warnings = _report_shrinkage(batch)
        batch["left_out"] += proposed["left_out"]
        return selection, batch, warnings

    def _select(
        self, context: Context, listed: Sequence[store.Listed], mentioned: Mentioned | None
    ) -> tuple[BatchSelection, BatchLists]:
        connection = context.connection
        vault = context.session.vault
        shared = find_shared_accounts(
            connection, vault, self.shop, {(candidate.seller, candidate.destination) for candidate in listed}
        )
        selection = lock_and_select(connection, vault, self.shop, listed, shared=shared, mentioned=mentioned)
        left_out = selection.left_out
        approved = [candidate for candidate in listed if candidate.withdrawal not in left_out]
        paid_accounts = {(candidate.seller, candidate.destination) for candidate in approved}
        return selection, BatchLists(
            approved=[candidate._asdict() for candidate in approved],
            left_out=[
                candidate._asdict() | {"reasons": left_out[candidate.withdrawal]}
                for candidate in listed
                if candidate.withdrawal in left_out
            ],
            shared_accounts=[
                sorted({seller for seller, _ in group}) for group in shared if group & paid_accounts
            ],
            warnings=_label_warnings(selection),
        )

    def _require_no_stop(self, context: Context) -> None:
        context.require_shop(self.shop)
        if not find_active_shops(context.connection, [self.shop]):
            raise NotYet(
                f"shop {self.shop} is suspended, so its key may be stolen: review each withdrawal, or run"
                " `holdfast shop resume` first"
            )
        if store.awaits_replay(context.connection):
            raise NotYet(
                "the database may have lost a password change that is not replayed yet: try again once"
                " `holdfast doctor` shows no data loss, or its replay has finished"
            )

    def _approve(self, context: Context, approvable: Sequence[PendingWithdrawal]) -> int:
        """Approve and resume the withdrawals, and lift no refusal; return how many still cool off."""
        request = context.session.request
        store.insert_approvals(
            context.connection,
            (pending.withdrawal.payout_id for pending in approvable),
            proposed_by=context.operator,
            proposed_at=context.now if request is None else request.proposed_at,
            approved_by=context.approver,
            why=self.why,
            now=context.now,
        )
        return len(approvable) - len(resume_approved(context.work, approvable))

    def _describe(self, data: Mapping[str, Any]) -> list[str | Table]:
        summary = f"approved nothing: no withdrawal in {self.currency} waits only for the shop's limit"
        if count := data["withdrawals"]:
            amount = money(data["amount"], self.currency)
            noun = "withdrawals" if count > 1 else "withdrawal"
            summary = f"approved {count:,} {noun} of shop {self.shop} for {amount}"
        if data["cooling_off"]:
            summary += f"; {data['cooling_off']:,} still cooling off"
        rows = [
            (
                withdrawal["withdrawal"],
                withdrawal["seller"],
                money(withdrawal["amount"], self.currency),
                ", ".join(withdrawal["reasons"]),
            )
            for withdrawal in data["left_out"]
        ]
        left_out = Table(("withdrawal", "seller", "amount#", "reason"), rows, "left out")
        shared = [
            f"these sellers share an account number: {', '.join(sellers)}"
            for sellers in data["shared_accounts"]
        ]
        resets = [
            f"warning: seller {seller}: {warning.message}" for seller, warning in find_resets(data).items()
        ]
        reasons = {reason for withdrawal in data["left_out"] for reason in withdrawal["reasons"]}
        return [summary, *resets, *shared, *([left_out] if rows else []), *explain_reasons(reasons)]


def _label_warnings(selection: BatchSelection) -> dict[str, list[str]]:
    """Return the labels of the warnings besides limits, for each approvable withdrawal that has any."""
    labels_by_id: dict[str, list[str]] = {}
    for withdrawal_id, warnings in selection.warnings.items():
        if labels := [warning.label for warning in warnings if warning.cause not in LIMITS]:
            labels_by_id[withdrawal_id] = labels
    return labels_by_id


def _warn_of_selection(selection: BatchSelection) -> list[str]:
    """Summarize the warnings about the approvable withdrawals. The proposal's records name every seller."""
    warnings = [warning.message for warning in set(selection.find(Cause.KEY_REVOKED).values())]
    if sellers := selection.find(Cause.PASSWORD_RESET):
        warnings.append(f"operators recently reset the password of {name_sellers(sellers)}")
    if sellers := selection.find(Cause.SHARED_ACCOUNT):
        warnings.append(f"another seller has the account number of {name_sellers(sellers)}")
    return [*warnings, _FALSE_ENROLMENTS] if selection.approvable else []


def _report_shrinkage(batch: BatchLists) -> list[str]:
    """Name what has dropped out in the warning, which is stored even if nothing is approved."""
    dropped = ", ".join(
        f"{withdrawal['withdrawal']} ({', '.join(withdrawal['reasons'])})" for withdrawal in batch["left_out"]
    )
    return [f"left out since the proposal: {dropped}"] if dropped else []
