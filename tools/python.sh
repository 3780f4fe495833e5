#!/usr/bin/env bash
# Prints the path of a Python that is as new as .python-version, and can make virtual environments.
# If the system has none, it first installs conda-forge's into .local/python, which needs no root.
#
# This must work with bash 3.2 and BSD's tools, as on macOS.
set -euo pipefail

checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)
version=$(cat "$checkout/.python-version")
prefix=$checkout/.local/python
# Written last, and names the folder: a conda environment cannot be moved.
stamp=$prefix/holdfast-complete
log=$checkout/.local/log/python.log

fail() { printf 'setup: %s\n' "$*" >&2; exit 1; }

is_new_enough() { "$1" -c "import sys; sys.exit(sys.version_info < (${version/./, }))" 2>/dev/null; }
is_suitable() { is_new_enough "$1" && "$1" -c 'import ensurepip' 2>/dev/null; }

# find_first TEST NAME...: prints the first of these programs that is there and passes the test.
find_first() {
    local name path
    for name in "${@:2}"; do
        path=$(command -v "$name") || continue
        if "$1" "$path"; then printf '%s\n' "$path"; return; fi
    done
    return 1
}

# Another Python may hide Debian's own on PATH.
find_system_python() { find_first "$1" "python$version" python3 /usr/bin/python3; }
find_own_python() { grep -qsxF "$prefix" "$stamp" && find_first is_suitable "$prefix/bin/python3"; }
# Where these are shell functions, the variables name their programs.
find_conda() { find_first true micromamba mamba "${MAMBA_EXE:-}" conda "${CONDA_EXE:-}"; }

if find_system_python is_suitable || find_own_python; then exit; fi

if ! conda=$(find_conda); then
    if python=$(find_system_python is_new_enough); then
        fail "$python cannot make virtual environments. Install its venv package, on Debian python$version-venv, and repeat the command."
    fi
    fail "Holdfast needs Python $version, which this machine lacks. Install micromamba with" \
        "\`bash <(curl -L https://micro.mamba.pm/install.sh)\`, and repeat the command in a new shell: it then gets that Python, without root."
fi

printf "  installing conda-forge's Python %s into .local/python\n" "$version" >&2
rm -rf "$prefix"
mkdir -p "$(dirname "$log")"
if ! "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "python=$version" >"$log" 2>&1; then
    tail -n 5 "$log" >&2
    fail "Python $version could not be installed from conda-forge, see .local/log/python.log"
fi
printf '%s\n' "$prefix" >"$stamp"
find_own_python || fail "conda-forge's Python does not run here. Install Python $version in another way, and put it on PATH."
