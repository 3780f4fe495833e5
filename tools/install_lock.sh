#!/usr/bin/env bash
# Installs a lock file into a virtual environment, and checks every hash: tools/install_lock.sh VENV LOCK
#
# uv is several times as fast as pip, but does not read pip's configuration. It is given pip's index and
# certificates. pip does the work where it has other settings for the network, or where uv fails.
set -euo pipefail

venv=$1 lock=$2
requirements=$(dirname "${BASH_SOURCE[0]}")/../requirements
configuration=$("$venv/bin/python" -m pip config list)

# As in pip, a later section or file overrides an earlier one.
pip_setting() {
    local section
    for section in global install :env:; do
        sed -n "s/^$section\.$1='\(.*\)'\$/\1/p" <<<"$configuration"
    done | tail -n 1
}

# A lock is complete, so nothing is resolved: for `package[extra]` pip would choose the newest release instead of
# the locked one. Modules are compiled on first import; most never are.
install_with_pip() { "$venv/bin/python" -m pip install --require-hashes --no-deps --no-compile "$@"; }

install_with_uv() (
    for name in no-index proxy client-cert trusted-host; do
        if [ -n "$(pip_setting "$name")" ]; then return 1; fi
    done
    install_with_pip --only-binary :all: -r "$requirements/uv.lock" || return
    # The index's URL may contain a password, so it stays off the command line.
    index=$(pip_setting index-url) certificates=$(pip_setting cert)
    if [ -n "$index" ]; then export UV_DEFAULT_INDEX=$index; fi
    if [ -n "$certificates" ]; then export SSL_CERT_FILE=$certificates; fi
    "$venv/bin/uv" pip install --no-config --no-cache --system-certs --python "$venv/bin/python" \
        --require-hashes --no-deps -r "$lock"
)

install_with_uv || install_with_pip -r "$lock"
