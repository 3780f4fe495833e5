"""Sellers: their balances, accounts, credentials, verification, debts and personal data."""
