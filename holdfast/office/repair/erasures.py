"""Find the erasures of sellers that a database restore has undone."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection

from accounting.retention.erasure_list import find_lost
from accounting.retention.personal_store import find_erasures
from holdfast.office.sellers.actions import SELLER_ERASED
from workers.recovery.data_loss_store import find_lost_actions


@dataclass(frozen=True, slots=True)
class LostErasure:
    """An erasure that the database lacks, and that operators have not repeated yet."""

    shop: str
    seller: str
    erased_at: datetime


def find_lost_erasures(connection: Connection, by_retention: Mapping[str, datetime]) -> list[LostErasure]:
    """Compare the database's erasures with retention's list, and the newer ones in the broker's marks."""
    listed = dict(by_retention)
    for action in find_lost_actions(connection):
        if action.action == SELLER_ERASED.name:
            listed[action.subject] = max(action.at, listed.get(action.subject, action.at))
    lost = []
    for subject, erased_at in find_lost(listed, find_erasures(connection)).items():
        shop, _, seller = subject.partition("/")
        lost.append(LostErasure(shop, seller, erased_at))
    return lost
