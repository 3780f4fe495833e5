"""`python -m banks.simulated` runs the simulated bank; `… keygen FILE` makes its signing key."""

import argparse
import os
import sys
from pathlib import Path

from banks.keys import make_signing_key
from banks.simulated.server import run_from_environment
from banks.startup_errors import CannotStart
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs

_USAGE = """\
Register the public key for the bank `sim`. Then start it with HOLDFAST_BANK_URL,
HOLDFAST_BROKER_URL, SIMULATED_BANK_JOURNAL and SIMULATED_BANK_KEY_FILE.

It serves the bank interface, and these endpoints:
  POST /credits          books 1 to 10,000 {"bank_reference", "amount", "currency"}, with optional
                         entry fields and Idempotency-Key; returns statement_lines
  POST /debits           books debits; a reversal above the reference's credits needs takes_back
  POST /settlements      publishes {"report"} as provider.settled, and books its net amount
  GET /bookings/KEY      the statement_lines, amount and note (the header Booking-Note) of what one
                         of these three booked under an Idempotency-Key
  POST /statements       closes the statement of {"account"}, one per currency; transfers appear
                         only if posted as debits of kind transfer
  POST /statement/again  republishes all entries with the same ids
  PUT /behaviour         sets behaviour, with optional destination, delay_seconds (default 2),
                         reason and returned_amount; DELETE resets it
  GET /journal, /journal/counts, /health
                         history, totals and status

The behaviours are settle, reject (AC04), late, time_out_after_accepting and return_after_settling
(AC06). A rule for one destination id or account overrides the general rule.
"""


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m banks.simulated",
        description=__doc__,
        epilog=_USAGE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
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
        configure_logs(format_=os.environ.get("HOLDFAST_LOG_FORMAT", "auto"), process="bank")
        return run_from_environment()
    except CannotStart as error:
        write_exit_message(f"simulated bank: {error}")
        return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
