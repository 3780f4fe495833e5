"""
Closes the open proposals whose stop has ended or begun again, so that nobody is asked to approve them.

Safety does not depend on it: `EndsStop` makes the same check when it executes.
"""

from sqlalchemy import Connection

from accounting.actions.fields import ValidationContext
from accounting.actions.stops import EndsStop
from accounting.errors import BadUsage, CommandFailed
from holdfast.approvals import store
from holdfast.approvals.catalogue import all_commands


def close_outdated(connection: Connection) -> None:
    """Refuse each such proposal, with the cause."""
    kinds = {name: kind for name, kind in all_commands().items() if issubclass(kind, EndsStop)}
    source = ValidationContext(is_stored=True)
    for proposal in store.find_awaiting_approval(connection, [*kinds]):
        try:
            command = kinds[proposal.command].decode(proposal.content, why=proposal.why, source=source)
        except BadUsage:
            # It has a file, such as a secret key, which is decrypted only to execute it.
            continue
        try:
            command.stop.require_unchanged(connection, proposal.proposal_id, proposal.proposed_at)
        except CommandFailed as refusal:
            store.write_outcome(
                connection, proposal, exit_code=refusal.exit_code, printed="", complained=str(refusal)
            )
