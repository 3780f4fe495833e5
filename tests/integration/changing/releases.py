"""The folders that `record_release.py` has written, oldest first."""

import json
from pathlib import Path

from infra.postgres.revisions import PREVIOUS_RELEASE

# What the release's workers stored in the workload of `record_release.py`.
WORKLOAD_DATABASE = "workload_database.json.xz"
# The SQL of that workload. Releases before the previous one do not keep it.
TRANSCRIPT = "transcript.jsonl"


def _version(folder):
    return [int(number) for number in folder.name.split("_")[1:]]


# By name, 0.10.0 would come before 0.2.0.
RELEASES = sorted(Path(__file__).parent.glob("release_*"), key=_version)
PREVIOUS = Path(__file__).parent / f"release_{PREVIOUS_RELEASE.replace('.', '_')}"


def messages_of(release):
    return json.loads((release / "messages.json").read_text())
