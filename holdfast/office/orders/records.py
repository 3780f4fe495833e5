"""The pause that a proposal to resume releases ends."""

from collections.abc import Iterator
from datetime import datetime

from accounting.actions.review import Proposed, Record, make_record
from infra.postgres import tables
from ledger.ids import ALL_SHOPS


def describe_pause(about: Proposed, *, since: datetime, by: str, reason: str) -> Record:
    title = f"Pause of {about.shop or 'all shops'}"
    return make_record(title, ("Since", since), ("By", by), ("Reason", reason or "none given"))


def read_release_pause(about: Proposed) -> Iterator[Record]:
    for pause in about.rows(tables.release_pauses, shop_id=about.shop or ALL_SHOPS, resumed_at=None):
        yield describe_pause(about, since=pause.paused_at, by=pause.paused_by, reason=pause.reason)
