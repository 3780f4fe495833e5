"""Postponed deliveries: a shop moves the deadline of an undelivered hold."""
