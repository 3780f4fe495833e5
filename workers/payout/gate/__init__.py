"""The gate: whether an outgoing transfer may leave now. The view `transfer_gate` is its one definition."""
