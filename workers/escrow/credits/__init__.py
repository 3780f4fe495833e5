"""Credits: money that a shop gives to its sellers."""
