"""Shops: their terms, keys, collection accounts, webhooks and closure."""
