"""Runs of retention. They use the audit, which in turn reads the archives of `accounting/retention/`."""
