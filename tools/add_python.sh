#!/usr/bin/env bash
# Gives a Debian root a newer Python, as docs/reference/systems.md describes: tools/add_python.sh ROOT VERSION
# Needs root and micromamba.
set -euo pipefail
root=$1 version=$2

if ! command -v micromamba >/dev/null; then
    echo "add_python: needs micromamba" >&2
    exit 1
fi
rm -rf "$root/opt/python"
micromamba create --quiet --yes --always-copy --prefix "$root/opt/python" --relocate-prefix /opt/python \
    --channel conda-forge "python=$version"
ln -sf /etc/ssl/certs/ca-certificates.crt "$root/opt/python/ssl/cert.pem"
ln -sf "/opt/python/bin/python$version" "$root/usr/local/bin/"
