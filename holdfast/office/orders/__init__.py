"""Orders: their lists, cancellation, deliveries and postponements, and pauses of their release."""
