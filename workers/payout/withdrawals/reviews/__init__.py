"""The warnings that operators see before they approve a withdrawal."""
