"""
Runs a dry run in a child process, so that no upload can take the connector's memory or time.

The child reads its job from standard input, and writes the answer to standard output.
"""

import gc
import os
import pickle
import resource
import signal
import subprocess
import sys
from typing import Final

import msgspec
import structlog
from sqlalchemy.exc import SQLAlchemyError

from banks.iso20022.added.dry_run import DryRun, run_dry
from banks.iso20022.added.members import EXPORT_LESS
from banks.iso20022.added.preview import DRY_RUN_SECONDS, Answer
from infra.keys.vault import open_vault
from infra.outages import cause_of
from infra.postgres.engine import create_database_engine
from infra.settings import Settings

log = structlog.get_logger(__name__)

# Address space; half of what the connector's service may use.
MAX_MEMORY_MIB: Final = 1_024
# The exit code of a child that has reached that limit.
_OUT_OF_MEMORY: Final = 3


def run_in_child(
    settings: Settings, job: DryRun, *, seconds: int = DRY_RUN_SECONDS, memory_mib: int = MAX_MEMORY_MIB
) -> Answer:
    """Return a dry run's answer; a child that passes a limit or fails gives a refusal."""
    child = subprocess.run(  # noqa: S603 - this module
        [sys.executable, "-P", "-m", __name__, str(seconds), str(memory_mib)],
        input=pickle.dumps((settings, job)),
        # A traceback may quote the file.
        capture_output=True,
        check=False,
    )
    if child.returncode == 0:
        return msgspec.json.decode(child.stdout, type=Answer)
    log.warning("dry_run_failed", exit_code=child.returncode)
    if child.returncode == -signal.SIGALRM:
        return Answer(refusal=f"it takes more than {seconds} s to read: {EXPORT_LESS}")
    if child.returncode == _OUT_OF_MEMORY:
        return Answer(refusal=f"it cannot be read within {memory_mib} MiB of memory: {EXPORT_LESS}")
    if child.returncode in (-signal.SIGTERM, -signal.SIGINT):
        return Answer(refusal="the bank connector was stopped while it read the file", is_temporary=True)
    if child.returncode == -signal.SIGKILL:
        cause = "the process that read the file was killed, perhaps because its machine is short of memory"
        return Answer(refusal=cause, is_temporary=True)
    return Answer(refusal=f"the process that read the file failed with exit code {child.returncode}")


def _drop_event(*_event: object) -> str:
    raise structlog.DropEvent


def main() -> None:
    """Answer one job. The alarm ends this process even if the connector has died."""
    seconds, memory_mib = map(int, sys.argv[1:])
    signal.alarm(seconds)
    # Otherwise the collector visits all imported objects again, also at the exit.
    gc.freeze()
    resource.setrlimit(resource.RLIMIT_AS, (memory_mib << 20, memory_mib << 20))
    # Nothing that the reader would log has happened.
    structlog.configure(processors=[_drop_event])
    settings, job = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the parent
    engine = create_database_engine(settings, application_name="holdfast-bank-dry-run")
    try:
        answer = run_dry(engine, open_vault(settings), job)
    except MemoryError:
        # The usual exit needs memory too.
        os._exit(_OUT_OF_MEMORY)
    except (OSError, SQLAlchemyError) as error:
        answer = Answer(refusal=f"the bank connector has failed ({cause_of(error)})", is_temporary=True)
    finally:
        engine.dispose()
    sys.stdout.buffer.write(msgspec.json.encode(answer))


if __name__ == "__main__":
    main()
