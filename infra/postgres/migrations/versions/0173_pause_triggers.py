"""Record each pause's cause, and close the requests that a second, unrecorded stop may have outdated."""

from alembic import op

revision = "0173"
down_revision = "0172"

_KINDS = {"payout_pauses": "payouts", "shortfall_pauses": "shortfall", "release_pauses": "releases"}
CLOSE_REQUESTS = """
    UPDATE proposals
    SET state = 'refused', exit_code = 1, printed = '', carried_out_at = clock_timestamp(), sealed = NULL,
        complained = 'nothing was done, because this was proposed before the upgrade to 0.14, when a second'
                     ' stop of what was already stopped left no record. If it is still right, propose it again'
    WHERE state IN ('given', 'proposed', 'approved') AND expires_at > clock_timestamp() AND (
        command IN ('payouts resume', 'releases resume', 'seller unfreeze', 'shop resume')
        OR command = 'shop close'
           AND content ->> 'shop' IN (SELECT shop_id FROM shops WHERE state = 'suspended')
        OR command = 'seller verify' AND EXISTS (
            SELECT FROM operator_actions WHERE action = 'seller_unverified'
               AND subject = (content ->> 'shop') || '/' || (content ->> 'seller')))
"""


def upgrade() -> None:
    for table, kind in _KINDS.items():
        op.execute(f"""
            CREATE TRIGGER {table}_cause BEFORE INSERT ON {table}
            FOR EACH ROW EXECUTE FUNCTION note_pause_cause('{kind}')
        """)
    op.execute(CLOSE_REQUESTS)
