"""
The HTTP API: the `api` process.

It turns requests into signed events on `holdfast.inbound`, and reads answers from the database. It has no
business rule, writes nothing to the database and stores no key.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
