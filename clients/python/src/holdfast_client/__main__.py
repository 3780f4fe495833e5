"""`python -m holdfast_client keygen FILE` creates a missing signing key, and prints its public key."""

import argparse
import sys

from holdfast_client import BadKey, generate_key
from holdfast_client.keys import generate_api_key


def _keygen() -> str:
    parser = argparse.ArgumentParser(prog="python -m holdfast_client", description=__doc__)
    parser.add_argument("command", choices=["keygen"])
    parser.add_argument("file", nargs="?", help="the key's file; with --bearer, SHOP.api-key by default")
    parser.add_argument("--bearer", metavar="SHOP", help="create this shop's key for the HTTP API")
    given = parser.parse_intermixed_args()
    if given.bearer is None:
        return (
            generate_key(given.file) if given.file is not None else parser.error("give FILE or --bearer SHOP")
        )
    file = given.file or f"{given.bearer}.api-key"
    public = generate_api_key(given.bearer, file)
    sys.stderr.write(f"the API key is in {file}; give only its public half to the operators\n")
    return public


if __name__ == "__main__":
    try:
        sys.stdout.write(_keygen() + "\n")
    except BadKey as error:
        sys.exit(str(error))
