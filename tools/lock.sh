#!/usr/bin/env bash
# Pins all dependencies with their hashes. Existing pins are kept, unless `--upgrade` is given (`make lock`).
# Needs the package index; changes nothing but the lock files.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

options=("$@")
tools=.local/lock-tools
[ -x "$tools/bin/python" ] || "$(tools/python.sh)" -m venv "$tools"
"$tools/bin/python" -m pip install --quiet --upgrade uv

pin() {
    # Standard input adds what the project itself is built with: it is installed without build isolation.
    printf 'hatchling\n' | "$tools/bin/uv" pip compile --quiet "${options[@]}" --generate-hashes \
        --python-version "$(cat .python-version)" --no-header --no-annotate "$@" pyproject.toml -
}
pin --extra bench --output-file requirements/bench.lock
# The locks are installed on top of each other, so all use the versions of the largest.
pin --constraints requirements/bench.lock --extra dev --output-file requirements/dev.lock
pin --constraints requirements/bench.lock --output-file requirements/runtime.lock
pin --constraints requirements/bench.lock --extra stripe --extra tracing --output-file requirements/production.lock
# The installer of the other locks.
printf 'uv\n' | "$tools/bin/uv" pip compile --quiet "${options[@]}" --generate-hashes --no-header --no-annotate \
    --output-file requirements/uv.lock -
