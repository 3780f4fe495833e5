"""Operator actions on the daily records."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Annotated

from accounting.actions import fields
from accounting.actions.context import Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.day_close.evidence import sign_evidence
from holdfast.office.books.actions import EVIDENCE_SIGNED


class SignEvidence(Disclosure):
    """Sign a day's safeguarding evidence. The operator chooses only the day, never what is signed."""

    policy = Policy(
        "safeguarding evidence", Approval.ONE, area=Area.SENDERS, uses=Resource.DATABASE | Resource.VAULT
    )
    has_subcommand = False

    day: Annotated[fields.Day | None, Option(help="The business day; default: the last recorded.")] = None

    def disclose(self, context: Context) -> Mapping[str, object]:
        evidence = sign_evidence(context.connection, context.session.vault, self.day)
        context.record(EVIDENCE_SIGNED, evidence.name, {"kid": evidence.kid})
        return asdict(evidence)
