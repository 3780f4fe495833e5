"""`python -m holdfast.sellers`: the same as `holdfast worker sellers`."""

import sys

from holdfast.sellers.server import main

if __name__ == "__main__":
    sys.exit(main())
