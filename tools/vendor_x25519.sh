#!/usr/bin/env bash
# Rebuilds the seller page's copy of X25519 from @noble/curves, for browsers whose WebCrypto lacks it.
set -euo pipefail

NOBLE=2.5.1
ESBUILD=0.28.2

target="$(cd "$(dirname "$0")/.." && pwd)/holdfast/sellers/static/vendor"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
cd "$work"
npm install --silent --ignore-scripts --prefix . "@noble/curves@$NOBLE" "@noble/hashes@$NOBLE" "esbuild@$ESBUILD"
echo 'export { x25519 } from "@noble/curves/ed25519.js";' >entry.js
# Not minified, so that it can be compared with its source.
node_modules/.bin/esbuild entry.js --bundle --format=esm --target=safari15 --legal-comments=inline \
    --banner:js="// @noble/curves $NOBLE, bundled by tools/vendor_x25519.sh. Do not edit. See noble.LICENSE.txt." \
    --log-level=warning --outfile="$target/x25519.js"
cp node_modules/@noble/curves/LICENSE "$target/noble.LICENSE.txt"
