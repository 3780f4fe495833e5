"""Forms for operator commands: which commands have one, their fields, and the figures shown beside them."""
