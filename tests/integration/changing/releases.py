"""The folders that `record_release.py` has written, oldest first."""

from pathlib import Path


def _version(folder):
    return [int(number) for number in folder.name.split("_")[1:]]


# By name, 0.10.0 would come before 0.2.0.
RELEASES = sorted(Path(__file__).parent.glob("release_*"), key=_version)
