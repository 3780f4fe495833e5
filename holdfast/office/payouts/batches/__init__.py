"""Approval of many withdrawals at once."""
