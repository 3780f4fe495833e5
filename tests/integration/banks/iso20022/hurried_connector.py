"""The connector, with a hundred seconds of its SFTP back-off passing in one."""

import sys
import time
from types import SimpleNamespace

from banks.iso20022.__main__ import main
from banks.iso20022.transport import sftp

if __name__ == "__main__":
    sftp.time = SimpleNamespace(monotonic=lambda: 100 * time.monotonic())
    sys.exit(main([]))
