"""Payments out: batches transfers into payment files, and uploads each at most once."""
