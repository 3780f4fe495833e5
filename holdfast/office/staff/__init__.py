"""Operators: their logins, roles and limits, their proposals, and the log of their actions."""
