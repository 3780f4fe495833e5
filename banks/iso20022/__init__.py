"""The connector to real banks: exchanges ISO 20022 files through folders or SFTP.

It offers Holdfast the interface described in docs/internals/bank.md. See docs/operate/banks.md for how to
connect a bank.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
