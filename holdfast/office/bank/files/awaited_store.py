"""The files that an operator has added from the online banking, and that are not booked yet."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, text

from banks.iso20022.added.members import plain_name
from banks.iso20022.added.store import unread_files_sql
from holdfast.office.bank.files.adding_commands import AddBankFiles

# One statement, so that a file which is approved meanwhile is seen in one of its two parts.
_AWAITED: Final = f"""
    SELECT content ->> 'upload' AS file, proposed_at AS added_at, proposal_id FROM proposals
    WHERE state IN ('given', 'proposed', 'approved') AND command = :command AND expires_at > clock_timestamp()
    UNION ALL
    SELECT file, added_at, NULL FROM ({unread_files_sql()}) AS unread
    ORDER BY added_at, file
"""


@dataclass(frozen=True, slots=True)
class AwaitedStatement:
    """An added file that awaits approval, or the connector's reading."""

    name: str
    added_at: datetime
    # None once it is approved.
    proposal_id: int | None

    @property
    def next_step(self) -> str:
        if self.proposal_id is None:
            return f"wait until the connector has read {self.name}"
        return f"approve or reject proposal {self.proposal_id}, which adds {self.name}"


def find_awaited_statements(connection: Connection) -> list[AwaitedStatement]:
    """Return the awaited files, oldest first."""
    rows = connection.execute(text(_AWAITED), {"command": AddBankFiles.policy.name})
    return [AwaitedStatement(plain_name(row.file or ""), row.added_at, row.proposal_id) for row in rows]
