"""A process reports liveness and readiness over HTTP."""

from collections.abc import Iterator

import httpx
import pytest

from infra.observability import metrics  # noqa: F401 - the counters that a worker has
from infra.observability.health import serve_health
from tests.unit.infra.observability.health_server import stop


class Problems:
    """The problems that the liveness and readiness checks report, if any."""

    live: str | None = None
    ready: str | None = None


@pytest.fixture
def problems() -> Problems:
    return Problems()


@pytest.fixture
def url(problems: Problems) -> Iterator[str]:
    server = serve_health("127.0.0.1", 0, live=lambda: problems.live, ready=lambda: problems.ready)
    yield f"http://127.0.0.1:{server.server_port}"
    stop(server)


def test_healthy_process_is_live_and_ready(url: str) -> None:
    for path in ("/livez", "/readyz"):
        answer = httpx.get(url + path)
        assert (answer.status_code, answer.text) == (200, "ok\n")


def test_liveness_and_readiness_are_separate_and_give_reasons(url: str, problems: Problems) -> None:
    problems.ready = "the database is down"
    assert httpx.get(url + "/livez").status_code == 200, "starting it again would not bring the database back"
    answer = httpx.get(url + "/readyz")
    assert (answer.status_code, answer.text) == (503, "the database is down\n")
    problems.live = "worker thread died"
    assert httpx.get(url + "/livez").status_code == 503


def test_metrics_are_served_and_an_unknown_path_is_404(url: str) -> None:
    assert "holdfast_swept_total" in httpx.get(url + "/metrics").text
    assert httpx.get(url + "/").status_code == 404


def test_a_port_that_is_taken_is_an_error(url: str) -> None:
    with pytest.raises(OSError, match="in use"):
        serve_health("127.0.0.1", int(url.rpartition(":")[2]), live=lambda: None, ready=lambda: None)
