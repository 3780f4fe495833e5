"""`python -m banks.iso20022` runs a bank's connector; `… keygen FILE` creates its signing key."""

import argparse
import sys
from pathlib import Path

from banks.iso20022.server import run_connector
from banks.keys import make_signing_key
from banks.startup_errors import CannotStart
from infra.observability.log_lines import write_exit_message
from infra.runner import run_process


def main(arguments: list[str]) -> int:
    """Run the connector and return the exit code, which is 2 if a restart would not help."""
    parser = argparse.ArgumentParser(prog="python -m banks.iso20022", description=__doc__)
    commands = parser.add_subparsers(dest="command")
    keygen = commands.add_parser(
        "keygen", help="create the key file unless it exists, and print the public key"
    )
    keygen.add_argument("file", type=Path)
    chosen = parser.parse_args(arguments)
    try:
        if chosen.command == "keygen":
            sys.stdout.write(make_signing_key(chosen.file) + "\n")
            return 0
        return run_process("bank", run_connector)
    except CannotStart as error:
        write_exit_message(f"bank: {error}")
        return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
