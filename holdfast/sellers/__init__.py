"""
The seller page: the `sellers` process.

The browser runs the scripts in `static/`, which seal passwords and accounts. This server shows a seller with
a live link their own data, and signs their requests as ordinary inbound events. It has no business rule,
writes nothing to the database, and cannot open what the browser has sealed.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
