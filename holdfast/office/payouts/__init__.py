"""Withdrawals and other payouts: reviews, limits, pauses, and transfers of unknown outcome."""
