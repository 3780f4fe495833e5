"""Postponed deliveries: a shop moves the date at which an undelivered hold's period starts by default."""
