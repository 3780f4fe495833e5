"""Extend the hash chain, sign its head and export the signed heads from the database."""

from collections.abc import Sequence
from datetime import UTC, timedelta
from pathlib import Path

import structlog

from accounting.journal.chain import (
    POSTINGS_AT_ONCE,
    chain_postings,
    chain_records,
    chain_safeguards,
    find_links,
    find_signed_heads,
    find_unsigned_head,
    write_signed_head,
)
from infra.crypto.chain_heads import BadHeadFile, SignedHead, check_exported, export_heads, sign_head
from infra.crypto.own_keys import KeyUse
from infra.keys.own import find_own_keys
from infra.observability.metrics import CHAIN_REWRITTEN
from infra.postgres.engine import read_now
from workers.runtime.process import WorkerProcess

log = structlog.get_logger(__name__)

# How far each export file has been checked for damage. A round checks one part: three years take a day.
_checked_until: dict[Path, int] = {}


def extend_chain(process: WorkerProcess) -> bool:
    """Put new postings, records and safeguard changes into the chain; return whether there may be more."""
    chained = []
    for extend in (chain_postings, chain_records, chain_safeguards):
        with process.engine.begin() as connection:
            chained.append(extend(connection))
    return max(chained) >= POSTINGS_AT_ONCE


def sign_and_export_head(process: WorkerProcess) -> bool:
    """
    Sign the newest link, if it is time, and write signed heads to the export folder, if there is one.

    If an exported link is missing from the database, log that and sign nothing more: the database was
    rewritten or restored to an earlier point. Return False then, or if the export is damaged.
    """
    folder = process.settings.chain_export_folder
    if folder is not None and not _export_heads(process):
        return False
    with process.engine.begin() as connection:
        pause = timedelta(seconds=process.settings.chain_head_seconds)
        head = find_unsigned_head(connection, older_than=pause)
        keys = find_own_keys(connection, process.vault, KeyUse.SIGN) if head is not None else []
        if head is None or not keys:
            return True
        now = read_now(connection).astimezone(UTC)
        signed = sign_head(keys[0], head, now)
        write_signed_head(connection, signed)
    log.info(
        "chain_head_signed",
        link=head.link_id,
        hash=head.hash.hex(),
        total_postings=head.total_postings,
        kid=signed.kid,
    )
    return folder is None or _export_heads(process)


def _export_heads(process: WorkerProcess) -> bool:
    """Export new signed heads; return whether the database still matches the earlier exports."""
    folder = process.settings.chain_export_folder
    assert folder is not None  # noqa: S101 - the callers have checked
    rewritten = False

    def find_above(last: SignedHead | None) -> Sequence[SignedHead]:
        nonlocal rewritten
        with process.engine.connect() as connection:
            if last is None:
                return find_signed_heads(connection)
            link = find_links(connection, [last.head.link_id]).get(last.head.link_id)
            if link != last.head:
                rewritten = True
                log.critical("chain_rewritten", link=last.head.link_id, signed_hash=last.head.hash.hex())
                return []
            return find_signed_heads(connection, above=last.head.link_id)

    try:
        _checked_until[folder] = check_exported(folder, _checked_until.get(folder, 0))
        export_heads(folder, find_above)
    except BadHeadFile as error:
        log.critical("chain_export_damaged", folder=str(folder), problem=str(error))
        return False
    CHAIN_REWRITTEN.set(rewritten)
    return not rewritten
