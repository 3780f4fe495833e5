"""
The simulated bank: for development, demonstrations and tests only.

To its clients it behaves like a bank: its state survives `kill -9`, and it moves money once per id however
often a request is repeated. It can also be told to misbehave. `python -m banks.simulated --help` lists its
endpoints.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
