"""
Prints a request's body with its sealed content, for curl.

    python examples/seal.py SHOP IDEMPOTENCY_KEY '{"seller_id": "s-1", ...}' '{"password": "...", ...}'

It needs `holdfast-client`, and the response of `GET /v1/keys` in holdfast-keys.json. Other users of a machine
can see a command's arguments, so use it only with test passwords.
"""

# ruff: noqa: INP001 - a script on its own, no package

import json
import sys

from holdfast_client import BadKey
from holdfast_client.keys import HoldfastKeys


def main() -> None:
    try:
        shop, key, fields, secrets = sys.argv[1:]
        body = json.loads(fields)
        # The copy of the request inside makes the password valid only for this request.
        content = body | json.loads(secrets) | {"shop_id": shop, "event_id": key}
    except ValueError, TypeError:
        sys.exit("give the shop, the Idempotency-Key, and the fields and the secrets as two JSON objects")
    try:
        sealed = HoldfastKeys("holdfast-keys.json").seal(json.dumps(content).encode())
    except BadKey as error:
        sys.exit(str(error))
    sys.stdout.write(json.dumps(body | {"sealed": sealed}) + "\n")


if __name__ == "__main__":
    main()
