"""Child process that logs to a blocked standard error and reports the result on standard output."""

import logging
import resource
import sys
import time

import structlog
from prometheus_client import REGISTRY

from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs


def lost() -> float:
    return REGISTRY.get_sample_value("holdfast_log_lines_lost_total") or 0.0


def main() -> None:
    """Run the scenario that the first argument names."""
    scenario = sys.argv[1]
    configure_logs(format_="json", process="payment")
    log = structlog.get_logger("a worker")
    if scenario == "disk_full_for_a_while":
        # A file that may not grow is refused like one on a full disk.
        log.info("before")
        size = sys.stderr.tell() if sys.stderr.seekable() else 0
        _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (size + 300, hard))
        for number in range(5):
            log.info("order_booked", number=number)
        resource.setrlimit(resource.RLIMIT_FSIZE, (hard, hard))
        log.info("after")
    else:
        began = time.monotonic()
        for number in range(200):
            log.info("order_booked", number=number, text="x" * 400)
            logging.getLogger("a library").error("something of %s", "theirs")
        write_exit_message("holdfast payment: the last words")
        assert time.monotonic() - began < 10
    sys.stdout.write(f"{lost():.0f}\n")


if __name__ == "__main__":
    main()
