"""Check that shops can reach the HTTP API: `HOLDFAST_API_CHECK_URL`. The rules are in `api_decisions`."""

import time
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qs, urlsplit

import httpx
import msgspec
import structlog
from sqlalchemy import Engine

from infra.postgres.engine import read_now
from infra.postgres.polling import begin_with, poll
from infra.settings import ADDRESS_PARAMETER
from infra.tls import http_target
from workers.escrow.interruptions.api_decisions import CHECK_TIMEOUT
from workers.escrow.interruptions.api_store import end_abandoned_check, record_check, record_missing_url
from workers.recovery.high_water_store import find_last_checkpoint

log = structlog.get_logger(__name__)

CHECK_SECONDS: Final = 1.0
# How often a relay without the setting looks whether another one still checks.
ABANDONED_SECONDS: Final = 10.0
_VERSION: Final = "/v1"
# It needs no authentication, and the API reads it from the database.
_PATH: Final = "/v1/keys"
# The API then asks its broker too. Release 0.12 ignores the parameter, so its API still passes.
_QUERY: Final = b"ready=true"
_TIMEOUT_SECONDS: Final = CHECK_TIMEOUT.total_seconds()
_MAX_BYTES: Final = 1 << 20
_PROBLEM_CHARACTERS: Final = 200


class _Keys(msgspec.Struct):
    """The API's answer, which a proxy's maintenance page is not."""

    keys: list[object]


class ApiProbe:
    """Requests the API as a shop's new connection would, but through no proxy."""

    def __init__(self, check_url: str, *, timeout_seconds: float = _TIMEOUT_SECONDS) -> None:
        self.check_url = check_url
        _, self._tls = http_target(check_url)
        self._timeout_seconds = timeout_seconds
        public = httpx.URL(check_url).copy_with(query=None)
        [address] = parse_qs(urlsplit(check_url).query).get(ADDRESS_PARAMETER, [public.host])
        prefix = public.path.rstrip("/").removesuffix(_VERSION)
        self._url = public.copy_with(host=address, path=prefix + _PATH, query=_QUERY)
        self._headers = {"Host": public.netloc.decode(), "Accept-Encoding": "identity"}
        self._server_name = public.raw_host.decode()

    def find_problem(self) -> str | None:
        """Return why the API is unavailable, or None if it has answered in time."""
        try:
            return self._request()
        except httpx.TimeoutException:
            return f"no answer within {self._timeout_seconds:g} seconds"
        except httpx.HTTPError as error:
            # A protocol error quotes the server.
            cause = ascii(str(error))[1:-1]
            return f"{type(error).__name__}: {cause}"[:_PROBLEM_CHARACTERS]

    def _request(self) -> str | None:
        deadline = time.monotonic() + self._timeout_seconds
        extensions = {"sni_hostname": self._server_name}
        body = b""
        # A connection that stays open would hide an expired certificate, and a port that accepts no more.
        with (
            httpx.Client(verify=self._tls, trust_env=False, timeout=self._timeout_seconds) as client,
            client.stream("GET", self._url, headers=self._headers, extensions=extensions) as response,
        ):
            if response.status_code != HTTPStatus.OK:
                return f"status {response.status_code}"
            for chunk in response.iter_raw():
                body += chunk
                if time.monotonic() > deadline:
                    raise httpx.ReadTimeout("too slow")
                if len(body) > _MAX_BYTES:
                    break
        try:
            msgspec.json.decode(body, type=_Keys)
        except msgspec.DecodeError:
            return "the answer is not that of Holdfast's API"
        return None


class ApiWatch:
    """One relay's loop that checks the API. Several relays may run it at once."""

    def __init__(self, engine: Engine, probe: ApiProbe) -> None:
        self._engine = engine
        self._probe = probe
        self._has_failed = False

    def check(self) -> bool:
        """Check the API once and record the result; always return False (idle)."""
        started_at = poll(self._engine, read_now)
        problem = self._probe.find_problem()
        self._log_change(problem)
        with begin_with(self._engine) as (connection, _):
            # A new server may be a restored one, whose lost period is not known before its first checkpoint.
            checkpoint = find_last_checkpoint(connection)
            if checkpoint is not None and not checkpoint.is_of_this_server:
                return False
            verdict = record_check(
                connection, url=self._probe.check_url, started_at=started_at, problem=problem
            )
        if verdict is None:
            _end_abandoned_check(self._engine, because="HOLDFAST_API_CHECK_URL has never passed")
            return False
        for outage in verdict.outages:
            if outage.started_at != verdict.state.outage_started_at:
                log.info(
                    "api_outage_ended", since=outage.started_at.isoformat(), until=outage.ended_at.isoformat()
                )
        return False

    def _log_change(self, problem: str | None) -> None:
        if problem is not None and not self._has_failed:
            log.warning("api_check_failing", problem=problem, setting="HOLDFAST_API_CHECK_URL")
        if problem is None and self._has_failed:
            log.info("api_check_recovered")
        self._has_failed = problem is not None


def end_check_if_abandoned(engine: Engine, *, is_switched_off: bool) -> bool:
    """In a relay without an address, stop releases from waiting for checks that nobody makes any more."""
    with engine.begin() as connection:
        record_missing_url(connection, is_switched_off=is_switched_off)
    _end_abandoned_check(engine, because="no running relay has HOLDFAST_API_CHECK_URL")
    return False


def _end_abandoned_check(engine: Engine, *, because: str) -> None:
    with engine.begin() as connection:
        has_ended = end_abandoned_check(connection)
    if has_ended:
        log.warning("api_check_ended", because=because)
