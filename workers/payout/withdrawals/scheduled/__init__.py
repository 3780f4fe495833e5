"""Plans and decides the withdrawals that payout schedules make."""
