"""`python -m holdfast.gateway`: the same as `holdfast worker api`."""

import sys

from holdfast.gateway.server import main

if __name__ == "__main__":
    sys.exit(main())
