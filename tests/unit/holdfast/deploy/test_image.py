"""The Dockerfile copies only files that exist, and installs the package versions that the tests use."""

import re
from pathlib import Path

from holdfast.deploy.manifests import FILES

CHECKOUT = Path(__file__).parents[4]


def test_image_is_pinned_unprivileged_and_copies_only_existing_files() -> None:
    text = (FILES / "Dockerfile").read_text()
    base = re.search(r"^ARG BASE=(\S+)$", text, re.MULTILINE)
    assert base is not None
    assert re.fullmatch(r"python:3\.\d+(\.\d+)?-slim-\w+(@sha256:[0-9a-f]{64})?", base[1])
    assert re.findall(r"^FROM (\S+)", text, re.MULTILINE) == ["${BASE}", "${BASE}"]
    assert re.search(r"^USER 10001:10001$", text, re.MULTILINE)
    assert "--require-hashes --no-deps -r requirements/production.lock" in text
    allowed = {
        line.removeprefix("!")
        for line in (FILES / "Dockerfile.dockerignore").read_text().splitlines()
        if line.startswith("!")
    }
    copied = {
        source
        for sources in re.findall(r"^COPY (?!--from)(.+) \S+$", text, re.MULTILINE)
        for source in sources.split()
    }
    assert copied == allowed
    assert "COPY --from=build /opt/holdfast/src/LICENSE " in text
    assert all((CHECKOUT / source).exists() for source in copied)


def test_image_lock_pins_the_same_versions_as_the_test_lock() -> None:
    """The image's lock file includes the runtime and tracing packages, but no test tools."""

    def pins(name: str) -> dict[str, str]:
        text = (CHECKOUT / name).read_text()
        return dict(re.findall(r"^([a-z0-9_.-]+)(?:\[[a-z,]+\])?==(\S+)", text, re.MULTILINE))

    image = pins("requirements/production.lock")
    tested = pins("requirements/dev.lock")
    assert image.keys() >= {"dramatiq", "pika", "psycopg", "sqlalchemy", "opentelemetry-sdk"}
    assert not image.keys() & {"pytest", "sepaxml", "ruff"}
    assert {name: pin for name, pin in image.items() if tested.get(name) != pin} == {}
