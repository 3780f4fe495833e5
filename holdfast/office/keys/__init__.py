"""Holdfast's own keys."""
