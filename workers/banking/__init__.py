"""What the bank has still to report: the debits of sent payments, and missing statements."""
