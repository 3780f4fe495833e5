"""Repairs after a fault: a data loss, and messages that could not be processed."""
