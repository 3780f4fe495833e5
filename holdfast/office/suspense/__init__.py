"""Bank credits and debits that match no order or transfer."""
