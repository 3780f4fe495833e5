"""Banks: their accounts, and the payment files and statements that operators handle."""
