"""Shops assign the losses of card orders to sellers, and settlement lines without an order can cancel out."""

from alembic import op

revision = "0101"
down_revision = "0099"

_CHANGES = """
CREATE TABLE losses (
    shop_id text NOT NULL,
    order_id text NOT NULL,
    loss_id text NOT NULL,
    shares json,
    assigned_at timestamptz,
    assignment_event_id text,
    withdrawn_at timestamptz,
    withdrawal_event_id text,
    booked_as text,
    waits_since timestamptz,
    cover_minor bigint,
    PRIMARY KEY (shop_id, order_id, loss_id),
    CONSTRAINT losses_booked_as_check CHECK (booked_as IN ('standing', 'withdrawn'))
);
CREATE INDEX losses_waiting_idx ON losses (waits_since) WHERE waits_since IS NOT NULL;

ALTER TABLE settlement_lines ADD COLUMN cancels_out boolean NOT NULL DEFAULT false;
"""


def upgrade() -> None:
    op.execute(_CHANGES)
