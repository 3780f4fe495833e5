"""Reads card orders with their lines and cases, for every worker that decides or shows who bears a loss."""
