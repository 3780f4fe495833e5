"""The web console: a thin layer over queries and operator commands, with no privileges of its own."""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
