"""A shop's terms."""
