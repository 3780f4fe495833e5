"""Carry-overs: the balances that a shop's sellers bring from its previous system."""
