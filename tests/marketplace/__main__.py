"""`make simulate`: run a marketplace against a whole installation, and check who ends with the money."""

import argparse
import secrets
import signal
import sys

from tests.marketplace.plan import MIXES
from tests.marketplace.simulation import Options, describe_decisions, describe_failures, simulate


def say(line):
    print(line, flush=True)  # noqa: T201 - what it is for


def main():
    parser = argparse.ArgumentParser(prog="make simulate", description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(1_000_000), help="fixes the stories")
    parser.add_argument("--orders", type=int, default=200, help="orders to draw (200)")
    parser.add_argument("--mix", choices=MIXES, default="rough", help="how much goes wrong (rough)")
    parser.add_argument("--story", help="run only this order, seller or shop")
    options = Options(**vars(parser.parse_args()))
    # A background job ignores Ctrl-C by default, and would leave the servers running.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    say(options.command(options.story))
    try:
        world = simulate(options, say)
    except LookupError as error:
        parser.error(str(error))
    for line in (*describe_decisions(world, options), *describe_failures(world, options)):
        say(line)
    say(f"\nseed {options.seed}: {'BROKEN' if world.failures else 'all six promises were kept'}")
    return 1 if world.failures else 0


if __name__ == "__main__":
    sys.exit(main())
