"""Kill, switch over and scale a Holdfast cluster under load, and account for every event."""

import argparse
import os
import shutil
import sys

import yaml

from holdfast.sandbox.installation import LOCAL
from tests.cluster.cleanup import run_and_clean_up
from tests.cluster.faults import FAULTS
from tests.cluster.run import run


def main() -> int:
    parser = argparse.ArgumentParser(prog="make test-cluster", description=__doc__)
    parser.add_argument("--fault", action="append", choices=FAULTS, help="only this fault (repeatable)")
    parser.add_argument(
        "--patroni",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="replace a shipped `dcs` setting: synchronous_mode=false should fail the fault `leader`, and"
        " synchronous_mode_strict=false the fault `standbys`",
    )
    parser.add_argument("--keep", action="store_true", help="keep logs and data even if the run passes")
    given = parser.parse_args()
    if not all("=" in setting for setting in given.patroni):
        parser.error("--patroni needs NAME=VALUE")
    overrides = {
        name: yaml.safe_load(value) for name, value in (setting.split("=", 1) for setting in given.patroni)
    }
    folder = LOCAL / "cluster" / f"run-{os.getpid()}"
    (folder / "tmp").mkdir(parents=True)
    # The run's processes are killed, so none of them removes its temporary files.
    os.environ["TMPDIR"] = str(folder / "tmp")
    exit_code = run_and_clean_up(lambda: run(folder, given.fault or list(FAULTS), overrides))
    if exit_code == 0 and not given.keep:
        shutil.rmtree(folder)
    else:
        sys.stdout.write(f"logs and data: {folder}\n")
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
