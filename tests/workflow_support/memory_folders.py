"""Folders for test servers, in memory where possible."""

import os
import shutil
import tempfile
from pathlib import Path

# The shared servers keep their data in memory where there is ample space: they run with fsync on, as the
# product demands, and each dropped database or new queue would wait for the disk.
_MEMORY = Path("/dev/shm")  # noqa: S108 - in a new private folder
_AMPLE_BYTES = 6 << 30


def link_into_memory(folder):
    """Make a missing folder a link to a new one in memory, if there is room."""
    if not folder.exists() and os.access(_MEMORY, os.W_OK) and shutil.disk_usage(_MEMORY).free > _AMPLE_BYTES:
        folder.parent.mkdir(parents=True, exist_ok=True)
        folder.unlink(missing_ok=True)
        folder.symlink_to(tempfile.mkdtemp(prefix="holdfast-test-", dir=_MEMORY))
        # PostgreSQL runs as another user if the tests run as root.
        folder.chmod(0o711)
