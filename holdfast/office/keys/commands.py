"""Rotate Holdfast's own key pairs, and re-encrypt stored data under a new key."""

from typing import Annotated, Final

from pydantic import Field

from accounting.actions import fields
from accounting.actions.command import Command, PagedCommand
from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from holdfast.office.keys.actions import OWN_KEY_ROTATED, REENCRYPTED
from infra.crypto.own_keys import KeyUse
from infra.keys.own import rotate_own_key
from infra.keys.reencryption import OWN_KEYS, reencrypt

_MAX_OVERLAP_HOURS: Final = 10_000
_HOUR_SECONDS: Final = 3_600
_USES: Final = Resource.DATABASE | Resource.VAULT


class RotateKeys(Command):
    """
    Replace Holdfast's signing and encryption key pairs. The old keys stay valid for an overlap period.

    During the overlap, Holdfast still decrypts with the old key and signs events with both keys. Give shops
    the new public keys before it ends.
    """

    policy = Policy(
        "keys rotate",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=_USES,
        remark=" with `--overlap-hours 0`",
    )
    example = "--why 'ticket 4711'"
    button = "rotate the keys"
    # Each run draws other keys, and the options state all that it does.
    is_compared = False

    use: Annotated[
        tuple[KeyUse, ...],
        Option(help="Rotate only one key: enc (shops encrypt to it) or sig (signs events)."),
    ] = ()
    overlap_hours: Annotated[
        int | None,
        Field(ge=0, le=_MAX_OVERLAP_HOURS),
        Option(
            help="How long the old keys stay valid; 0 expires them immediately.",
            show_default="the maximum age of a signature",
        ),
    ] = None
    why: fields.RequiredReasonOption

    def required_approval(self, context: Context) -> str | None:
        return super().required_approval(context) if self.overlap_hours == 0 else None

    def execute(self, context: Context) -> Result:
        hours = self.overlap_hours
        seconds = context.settings.signature_max_age_seconds if hours is None else hours * _HOUR_SECONDS
        data = {}
        lines = []
        for use in sorted(set(self.use or KeyUse)):
            rotated = rotate_own_key(context.connection, context.session.vault, use, overlap_seconds=seconds)
            old = {"old": rotated.old_kids, "old_good_until": rotated.old_good_until}
            context.record(OWN_KEY_ROTATED, f"{use.value} {rotated.new_kid}", old)
            data[use.value] = {"kid": rotated.new_kid, **old}
            lines.append(
                f"{use.value}: new key {rotated.new_kid}; old keys valid until"
                f" {rotated.old_good_until:%Y-%m-%d %H:%M} UTC: {', '.join(rotated.old_kids) or 'none'}"
            )
        if hours == 0 and KeyUse.SIGN.value in data:
            lines.append(
                "events that wait in shops' queues must be sent again (runbook: Events fail verification"
                " after a key rotation)"
            )
        return Result(data, [*lines, "give shops the new public keys: `holdfast keys public --json`"])


class Reencrypt(PagedCommand):
    """
    Re-encrypt stored secrets and bank accounts after you have changed HOLDFAST_ENCRYPTION_KEY.

    Repeat it until it reports that nothing is left under the old keys.
    """

    policy = Policy("keys reencrypt", Approval.ONE, area=Area.SETTINGS, uses=_USES)
    example = "--why 'ticket 4711'"

    why: fields.RequiredReasonOption

    def execute(self, session: CommandSession) -> Result:
        moved = list(reencrypt(session.engine, session.vault))
        counts = {column.what: column.count for column in moved}
        if any(counts.values()):
            with session.transaction() as context:
                context.record(REENCRYPTED, "what rests encrypted", counts)
        lines = [f"{what}: {count} re-encrypted under the current key" for what, count in counts.items()]
        if OWN_KEYS.what not in counts:
            lines.append(f"{OWN_KEYS.what}: run `holdfast migrate` as the database owner to re-encrypt them")
        unreadable = [f"{column.what} {row}" for column in moved for row in column.unreadable]
        failure = None
        if unreadable:
            failure = (
                f"{len(unreadable)} rows cannot be decrypted with any configured key, such as"
                f" {unreadable[0]}: add their key to HOLDFAST_OLD_ENCRYPTION_KEYS and run this again"
            )
        return Result({"moved": counts, "unreadable": unreadable}, lines, failure=failure)
