"""Find the erasures of sellers that a database restore has undone."""

from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from sqlalchemy import Connection

from accounting.retention.erasure_list import find_lost, read_erasures
from accounting.retention.personal_store import find_erasures
from workers.recovery.data_loss_store import find_lost_actions


@dataclass(frozen=True, slots=True)
class LostErasure:
    """An erasure that the database lacks, and that operators have not repeated yet."""

    shop: str
    seller: str
    erased_at: datetime


def find_lost_erasures(connection: Connection, archive_folder: Path | None) -> list[LostErasure]:
    """
    Compare the database's erasures with retention's list, and with the newer ones in the broker's marks.

    Raises:
        CommandFailed: the list is unreadable.
    """
    listed = {} if archive_folder is None else read_erasures(archive_folder)
    for action in find_lost_actions(connection):
        if action.action == "seller_erased":
            listed[action.subject] = max(action.at, listed.get(action.subject, action.at))
    lost = []
    for subject, erased_at in find_lost(listed, find_erasures(connection)).items():
        shop, _, seller = subject.partition("/")
        lost.append(LostErasure(shop, seller, erased_at))
    return lost
