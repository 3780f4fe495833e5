"""Shops' state and terms, which the pools read and operators change."""
