"""`timed_worker.py FILE MODULE`: a worker that adds to a file when it passes each named place of the code."""

import runpy
import sys
import time
from pathlib import Path

from infra.failpoints import watch

if __name__ == "__main__":
    _, file, module = sys.argv
    with Path(file).open("a", buffering=1, encoding="utf-8") as times:

        def note(place: str) -> None:
            times.write(f"{time.monotonic()} {place}\n")

        watch(note)
        runpy.run_module(module, run_name="__main__")
