"""Rules for card orders: their totals, refunds and dispute cases, and who bears a loss."""
