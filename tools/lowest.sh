#!/usr/bin/env bash
# Runs the unit tests with the lowest version of each direct dependency that pyproject.toml allows.
# Needs the package index. Arguments replace `tests/unit`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

tools=.local/lock-tools
venv=.local/lowest
python=$(tools/python.sh)
if [ ! -x "$tools/bin/uv" ]; then
    "$python" -m venv "$tools"
    "$tools/bin/python" -m pip install --quiet uv
fi
uv=$tools/bin/uv

"$uv" venv --quiet --clear --python "$python" "$venv"
"$uv" pip compile --quiet --python "$venv" --resolution lowest-direct --no-deps --no-header --no-annotate \
    --output-file "$venv/lowest.txt" pyproject.toml
"$uv" pip install --quiet --python "$venv" --constraints "$venv/lowest.txt" --editable '.[dev]' --editable clients/python
exec "$venv/bin/pytest" "${@:-tests/unit}"
