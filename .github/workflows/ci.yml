name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    # The parts of .ci/run, side by side.
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-servers, test-crashes, test-smoke]
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # Set-up installs Debian's packages as root. The tests need an init that reaps the servers which they kill,
    # and keep those servers' data in /dev/shm.
    container:
      image: python:3.15-slim-bookworm
      options: --init --shm-size 8g
    steps:
      - name: Install what the checkout and set-up need
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates git make procps
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: make ${{ matrix.target }}
