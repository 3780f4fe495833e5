# One image for every process and the `holdfast` command; pass the command when starting it.
# Build it in the checkout: docker build -f holdfast/deploy/files/Dockerfile -t holdfast:0.13.0 .
# For reproducible builds, pin your registry's digest: --build-arg BASE=python@sha256:…
ARG BASE=python:3.15-slim-trixie

FROM ${BASE} AS build
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1
RUN python -m venv /opt/holdfast/venv
WORKDIR /opt/holdfast/src
# First the packages, pinned by hash: this layer stays as long as the lock does.
COPY requirements/production.lock requirements/
RUN /opt/holdfast/venv/bin/pip install --require-hashes --no-deps -r requirements/production.lock
COPY pyproject.toml README.md LICENSE ./
COPY schemas schemas
COPY ledger ledger
COPY infra infra
COPY banks banks
COPY workers workers
COPY accounting accounting
COPY holdfast holdfast
RUN /opt/holdfast/venv/bin/pip install --no-build-isolation --no-deps . \
    && /opt/holdfast/venv/bin/pip uninstall --yes --quiet hatchling setuptools pip \
    && python -m compileall -q /opt/holdfast/venv/lib

FROM ${BASE}
# For a bank profile with [pgp]. Without dirmngr, GnuPG cannot reach a key server.
RUN apt-get update && apt-get install --yes --no-install-recommends gpg gpg-agent && rm -rf /var/lib/apt/lists/*
RUN groupadd --gid 10001 holdfast \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin holdfast
# A new volume takes its owner from the folder that it is mounted on.
RUN install -d -o 10001 -g 10001 /bank /bank/kept /var/lib/holdfast/chain /var/lib/holdfast/evidence
COPY --from=build /opt/holdfast/src/LICENSE /opt/holdfast/LICENSE
COPY --from=build /opt/holdfast/venv /opt/holdfast/venv
# Output goes only to standard error, so the root file system may be read-only.
ENV PATH=/opt/holdfast/venv/bin:$PATH \
    PYTHONDONTWRITEBYTECODE=1 \
    PYTHONUNBUFFERED=1
USER 10001:10001
WORKDIR /
# Python is process 1 and gets SIGTERM itself.
STOPSIGNAL SIGTERM
ENTRYPOINT []
CMD ["holdfast", "--help"]
