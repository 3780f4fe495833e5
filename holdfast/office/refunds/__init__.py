"""Refunds and disputes: support's decisions for a shop, and refunds that failed."""
