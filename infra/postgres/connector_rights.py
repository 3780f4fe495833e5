"""Privileges in the bank connector's schema; `roles.py` grants them with all others."""

from typing import Final

# The connector has full access to its own schema; operators read it, and retry, cancel or resolve files.
DECIDED_ABOUT_FILES: Final = (
    "GRANT UPDATE (state) ON connector.received_files TO {role}",
    "GRANT UPDATE (lost_at, resolution) ON connector.payment_files TO {role}",
    "GRANT UPDATE (state, reason, changed_at) ON connector.transfers TO {role}",
)
CONNECTOR: Final = (
    "REVOKE ALL ON ALL TABLES IN SCHEMA connector FROM {operator}",
    "GRANT USAGE ON SCHEMA connector TO {bank}, {approvals}, {operator}",
    "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA connector TO {bank}",
    "GRANT SELECT ON ALL TABLES IN SCHEMA connector TO {approvals}, {operator}",
    *(statement.format(role="{approvals}") for statement in DECIDED_ABOUT_FILES),
)

# The paragraph about this schema in docs/database-roles.md.
ABOUT_CONNECTOR: Final = (
    "The schema `connector` is the bank connector's journal. `holdfast_bank` has all rights on its tables."
    " Operators can read them and record decisions about files. No other role has access."
)
