"""Card orders are booked by their totals: refunds settle in parts, reopen, and can be cancelled."""

from alembic import op

revision = "0078"
down_revision = "0077"

_CHANGES = """
ALTER TABLE payments ADD COLUMN card_rest_minor bigint;
ALTER TABLE refund_parts
    ADD COLUMN reimbursed_minor bigint, ADD COLUMN cancelled_minor bigint NOT NULL DEFAULT 0;

CREATE TABLE card_adjustments (
    adjustment_id uuid PRIMARY KEY,
    payment_id uuid NOT NULL,
    refund_key uuid,
    kind text NOT NULL,
    amount_minor bigint NOT NULL,
    booked_at timestamptz NOT NULL,
    CONSTRAINT card_adjustments_amount_check CHECK (amount_minor > 0)
);
CREATE INDEX card_adjustments_payment_id_idx ON card_adjustments (payment_id);
"""


def upgrade() -> None:
    op.execute(_CHANGES)
