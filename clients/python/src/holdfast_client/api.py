"""Posts signed events to the HTTP API."""

import ipaddress
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any

import httpx

from holdfast_client.errors import HoldfastError, InvalidData, NoAnswer, Refused, Rejected, Unavailable
from holdfast_client.events import Event
from holdfast_client.outages import OutageLog, pauses
from holdfast_client.outgoing import CONTENT_TYPE, Outgoing
from holdfast_client.per_process import PerProcess
from holdfast_client.proxies import PROXY_ERRORS, describe_unusable_proxy, mention_proxy
from holdfast_client.urls import check_login, malformed

# The API answers 202 after ten seconds, so a longer silence is a lost connection.
_LONGEST_ATTEMPT_SECONDS = 30
_SHORTEST_ATTEMPT_SECONDS = 1
_CONNECT_SECONDS = 5
# A thread uses one connection at a time, and none waits for another's: slow answers must not delay a publish.
# Beyond its limit on idle connections httpx closes them after each use, which costs a TLS handshake an event.
_POOL_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=None)
_TRY_LATER = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
_NO_ANSWER_ADVICE = (
    "Holdfast may still act on it: send it again with that event_id. `holdfast doctor` shows whether a"
    " worker is stopped or behind"
)

_Sign = Callable[[Outgoing], dict[str, str]]


class Api:
    """Holdfast's HTTP API, with one pool of connections for each process."""

    def __init__(self, url: str, *, timeout_seconds: float) -> None:
        check_login("api_url", url)
        try:
            self._url = httpx.URL(url.rstrip("/").removesuffix("/v1") + "/v1/events")
        except httpx.InvalidURL:
            raise malformed("api_url") from None
        if self._url.scheme not in {"http", "https"} or not self._url.host:
            raise ValueError("api_url must have the form https://HOST:PORT")
        self._place = f"the API at {self._url.netloc.decode()}"
        self._timeout_seconds = timeout_seconds
        self._outage = OutageLog()
        self._may_use_proxy = not _is_loopback(self._url.host)
        self._http = PerProcess(self._create_pool)
        # Loading the certificate authorities is slow, so the threads of a first burst must not each do it.
        self._pool_lock = PerProcess(threading.Lock)

    def request(self, event: Outgoing, sign: _Sign, deadline: float) -> Event:
        """Post an event until it is answered, or `time.monotonic` reaches the deadline."""
        response = self._send(event, sign, deadline, wants_answer=True)
        return self._read_answer(event, response)

    def publish(self, event: Outgoing, sign: _Sign, deadline: float) -> None:
        """Post an event until the broker has confirmed it, or `time.monotonic` reaches the deadline."""
        response = self._send(event, sign, deadline, wants_answer=False)
        if response.status_code == HTTPStatus.ACCEPTED and "detail" in _document(response):
            return
        # An API before 0.11 ignores the preference, and may respond with the answer.
        with suppress(Rejected):
            self._read_answer(event, response)

    def _send(self, event: Outgoing, sign: _Sign, deadline: float, *, wants_answer: bool) -> httpx.Response:
        """Post the same body, newly signed, until a response is final."""
        preference = {} if wants_answer else {"Prefer": "respond-async"}
        may_be_accepted = False
        problem = ""
        for back_off in pauses():
            pause = back_off
            try:
                response = self._post(event.body, sign(event) | preference, deadline)
            except Unavailable as error:
                # Waiting cannot fix a proxy variable.
                problem = str(error)
                self._outage.failed(problem)
                break
            # The resolver raises `UnicodeError` for a host name with an empty or overlong label.
            except (httpx.RequestError, UnicodeError) as error:
                may_be_accepted |= isinstance(error, httpx.ReadTimeout)
                proxy = mention_proxy(self._url.scheme) if self._may_use_proxy else ""
                cause = "a host name is malformed" if isinstance(error, UnicodeError) else repr(error)
                problem = f"{self._place} is unavailable: {cause}{proxy}"
                self._outage.failed(problem)
            else:
                if response.status_code in _TRY_LATER or response.is_server_error:
                    problem = f"{self._place} is unavailable: {_describe(response)}"
                    self._outage.failed(problem)
                elif response.status_code == HTTPStatus.ACCEPTED and wants_answer:
                    may_be_accepted = True
                else:
                    self._outage.succeeded(self._place)
                    return response
                pause = max(back_off, _retry_after(response))
            if time.monotonic() + pause > deadline:
                break
            time.sleep(pause)
        if may_be_accepted and wants_answer:
            raise NoAnswer(event.id, self._timeout_seconds, _NO_ANSWER_ADVICE)
        unavailable = Unavailable(problem)
        unavailable.event_id = event.id
        raise unavailable

    def close(self) -> None:
        if (http := self._http.pop()) is not None:
            http.close()

    def _create_pool(self) -> httpx.Client:
        """Raises `Unavailable` if a proxy variable is unusable."""
        # As for the broker, the system's certificate authorities are trusted.
        tls = ssl.create_default_context()
        with suppress(*PROXY_ERRORS):
            return httpx.Client(verify=tls, trust_env=self._may_use_proxy, limits=_POOL_LIMITS)
        # Not chained to httpx's error, which can quote a password.
        raise Unavailable(f"{self._place} is unavailable: {describe_unusable_proxy()}")

    def _post(self, body: bytes, headers: dict[str, str], deadline: float) -> httpx.Response:
        wanted_seconds = max(deadline - time.monotonic(), _SHORTEST_ATTEMPT_SECONDS)
        seconds = min(wanted_seconds, _LONGEST_ATTEMPT_SECONDS)
        with self._pool_lock.get():
            http = self._http.get()
        return http.post(
            self._url,
            content=body,
            headers=headers | {"Content-Type": CONTENT_TYPE},
            timeout=httpx.Timeout(seconds, connect=min(seconds, _CONNECT_SECONDS)),
        )

    def _read_answer(self, event: Outgoing, response: httpx.Response) -> Event:
        document = _document(response)
        if response.status_code == HTTPStatus.OK and {"id", "type", "data"} <= document.keys():
            return Event(document)
        error: HoldfastError
        if response.status_code == HTTPStatus.UNPROCESSABLE_ENTITY and "event" in document:
            error = Rejected(Event(document["event"]))
        elif response.status_code == HTTPStatus.BAD_REQUEST and "detail" in document:
            error = InvalidData(f"{event.type}: {document['detail']}")
        else:
            error = Refused(f"{self._place} refuses {event.type}: {_describe(response)}")
        raise error


def _document(response: httpx.Response) -> dict[str, Any]:
    """Return the body's JSON object, or an empty one. Of a delivery's answers, one a hold, take the first."""
    try:
        content = response.json()
    except ValueError:
        return {}
    first = content[0] if isinstance(content, list) and content else content
    return first if isinstance(first, dict) else {}


def _describe(response: httpx.Response) -> str:
    detail = _document(response).get("detail", "not a response of Holdfast; check api_url and any proxy")
    return f"status {response.status_code} ({detail})"


def _retry_after(response: httpx.Response) -> int:
    given = response.headers.get("Retry-After", "")
    return int(given) if given.isdecimal() else 0


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
