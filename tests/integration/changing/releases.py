"""The folders that `record_release.py` has written, oldest first."""

import json
from pathlib import Path

# What the release's workers stored in the workload of `record_release.py`.
WORKLOAD_DATABASE = "workload_database.json.xz"
# The SQL of that workload. Only the previous release keeps it.
TRANSCRIPT = "transcript.jsonl"


def _version(folder):
    return [int(number) for number in folder.name.split("_")[1:]]


# By name, 0.10.0 would come before 0.2.0.
RELEASES = sorted(Path(__file__).parent.glob("release_*"), key=_version)
PREVIOUS = RELEASES[-1]


def messages_of(release):
    return json.loads((release / "messages.json").read_text())
