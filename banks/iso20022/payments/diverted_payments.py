"""
Pause payouts for a payment whose debit names another IBAN than its payment file.

Whoever has edited one file, so that 900.00 went to their own account, can edit the next one. Each payment
pauses payouts once. If they are paused already, its reason is added, which closes the proposals to resume.
"""

from typing import Final

import structlog
from sqlalchemy import Engine, text

from infra.postgres.deployment import Gate

log = structlog.get_logger(__name__)

_DUE: Final = """
    SELECT end_to_end_id, file FROM connector.payee_mismatches WHERE is_other_iban AND paused_at IS NULL
    ORDER BY found_at, end_to_end_id
"""
_MARK_PAUSED: Final = """
    UPDATE connector.payee_mismatches SET paused_at = clock_timestamp() WHERE end_to_end_id = ANY(:ids)
"""


def pause_for_diverted_payments(engine: Engine) -> None:
    """Pause payouts for new mismatches. Call it in the uploader's thread, where no upload is starting."""
    with engine.begin() as connection:
        due = connection.execute(text(_DUE)).all()
        if not due:
            return
        first = due[0]
        more = f" (such payments: {len(due)})" if len(due) > 1 else ""
        reason = (
            f"the debit of payment {first.end_to_end_id} in {first.file} names another account than Holdfast"
            f' sent{more}. Its file may have been edited; see "A debit names another account" in the runbook'
        )
        is_new_pause = connection.scalar(text("SELECT pause_for_debit(:reason)"), {"reason": reason})
        # The previous release would end the earlier pause without showing this reason, so pause again then.
        if not is_new_pause and not Gate.RELEASE_0_14.is_open(connection):
            return
        connection.execute(text(_MARK_PAUSED), {"ids": [row.end_to_end_id for row in due]})
    log.error("payouts_paused_for_another_account", end_to_end_id=first.end_to_end_id, payments=len(due))
