"""Incoming money that is not booked yet: providers' settlements."""
