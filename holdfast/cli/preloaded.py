"""Importing this imports every command, for a process that forks them."""

from holdfast.cli.app import build_app

build_app()
