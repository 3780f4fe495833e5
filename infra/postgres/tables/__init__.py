"""
The tables, as SQLAlchemy Core definitions, in one module per subject. Import them from this package.

The migrations build the schema. These definitions give queries their types, and a test compares the two.
The comment above a table describes it; `make contract` copies its first paragraph to
docs/reference/tables.md. Comments state what each index is for; the database has no other indexes.
"""

# ruff: noqa: F403 - a new table needs no second entry here

from infra.postgres.tables.approvals import *
from infra.postgres.tables.cards import *
from infra.postgres.tables.columns import *
from infra.postgres.tables.journal import *
from infra.postgres.tables.messaging import *
from infra.postgres.tables.orders import *
from infra.postgres.tables.participants import *
from infra.postgres.tables.payouts import *
from infra.postgres.tables.recovery import *
from infra.postgres.tables.repayments import *
from infra.postgres.tables.seller_accounts import *
from infra.postgres.tables.statements import *
from infra.postgres.tables.webhooks import *
