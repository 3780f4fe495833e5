"""The search for an order or a withdrawal, and its whole history."""
