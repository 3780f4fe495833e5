"""Statements in: reads the bank's statements and status reports, and books each entry once."""
