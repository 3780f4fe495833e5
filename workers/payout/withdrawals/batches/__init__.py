"""One approval for many withdrawals that wait only for their shop's limit."""
