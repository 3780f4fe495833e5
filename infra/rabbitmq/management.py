"""
Read broker state that AMQP does not expose: bindings, other objects in the vhost, policies, feature flags.

Read from the HTTP API of RabbitMQ's management plugin. Nothing is ever changed through it, so a user with
the tag `monitoring` is enough for all but feature flags, which need `administrator`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Self
from urllib.parse import quote, unquote, urlsplit

import httpx

from infra.rabbitmq.user_rights import Rights
from infra.tls import http_target

_TIMEOUT_SECONDS = 10.0
_REFUSED = frozenset({HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN})


class ManagementUnavailable(Exception):
    """The management API is unreachable or gave an invalid response; the message says what to do."""


@dataclass(frozen=True, slots=True)
class Holdings:
    """The exchanges, queues, bindings and policies of one vhost, as the management API returns them.

    Policies, `feature_flags` and the cluster's `nodes` are None where the user may not read them.
    """

    exchanges: Sequence[dict[str, Any]]
    queues: Sequence[dict[str, Any]]
    bindings: Sequence[dict[str, Any]]
    policies: Sequence[dict[str, Any]] | None
    operator_policies: Sequence[dict[str, Any]] | None
    feature_flags: Sequence[dict[str, Any]] | None
    nodes: Sequence[dict[str, Any]] | None


class ManagementApi:
    """The management API of one broker, for one vhost."""

    def __init__(self, management_url: str, broker_url: str) -> None:
        """
        Configure the client without sending a request.

        Args:
            management_url: `http://user:password@host:15672` or `https://…`.
            broker_url: the AMQP URL that names the vhost.
        """
        parts = urlsplit(management_url)
        # Credentials go into a header, so the rest of the URL is safe to show in errors.
        host = f"[{parts.hostname}]" if ":" in (parts.hostname or "") else parts.hostname
        self.place = f"{host}:{parts.port or (443 if parts.scheme == 'https' else 80)}"
        self._client = httpx.Client(
            base_url=f"{parts.scheme}://{self.place}{parts.path.rstrip('/')}",
            auth=(unquote(parts.username or ""), unquote(parts.password or "")),
            verify=http_target(management_url)[1],
            timeout=_TIMEOUT_SECONDS,
            # A proxy configured in the environment would see the password.
            trust_env=False,
        )
        # As pika reads it: no path at all, and a bare slash, both name the vhost `/`.
        self._vhost = quote(unquote(urlsplit(broker_url).path[1:]) or "/", safe="")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.close()

    def read(self) -> Holdings:
        """Read all of the vhost's objects from the management API.

        Raises:
            ManagementUnavailable: it can't be reached, refuses the user, or is no management API.
        """
        return Holdings(
            exchanges=self._listed("exchanges"),
            queues=self._listed("queues"),
            bindings=self._listed("bindings"),
            policies=self._get_if_allowed(f"/api/policies/{self._vhost}"),
            operator_policies=self._get_if_allowed(f"/api/operator-policies/{self._vhost}"),
            feature_flags=self._get_if_allowed("/api/feature-flags"),
            nodes=self._get_if_allowed("/api/nodes"),
        )

    def rights(self) -> Rights | None:
        """Return the permissions of this vhost's users; None if this user may not read them."""
        permissions = self._get_if_allowed(f"/api/vhosts/{self._vhost}/permissions")
        topics = self._get_if_allowed(f"/api/vhosts/{self._vhost}/topic-permissions")
        return None if permissions is None or topics is None else Rights(permissions, topics)

    def alarms(self) -> list[dict[str, Any]] | None:
        """
        Read the cluster's resource alarms, each a `node` and a `resource`; None if not reported.

        `/api/nodes` has them, too, but not where `management_agent.disable_metrics_collector` is set.

        Raises:
            ManagementUnavailable: it can't be reached, or is no management API.
        """
        answer = self._ask("/api/health/checks/alarms")
        if answer.status_code == HTTPStatus.SERVICE_UNAVAILABLE:
            try:
                found: list[dict[str, Any]] = answer.json()["alarms"]
            except ValueError, KeyError:
                return None
            return found
        return [] if answer.status_code == HTTPStatus.OK else None

    def message_counts(self) -> dict[str, int]:
        """
        Return each queue's ready and unacknowledged messages together, as of a few seconds ago.

        Raises:
            ManagementUnavailable: as for `read`.
        """
        queues = self._get(f"/api/queues/{self._vhost}?disable_stats=true&enable_queue_totals=true")
        return {
            queue["name"]: queue["messages"] for queue in queues if isinstance(queue.get("messages"), int)
        }

    def _listed(self, what: str) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = self._get(f"/api/{what}/{self._vhost}")
        return found

    def _get_if_allowed(self, path: str) -> list[dict[str, Any]] | None:
        answer = self._ask(path)
        if answer.status_code in _REFUSED:
            return None
        found: list[dict[str, Any]] = self._content(answer)
        return found

    def _get(self, path: str) -> Any:  # noqa: ANN401 - JSON
        answer = self._ask(path)
        if answer.status_code in _REFUSED:
            raise ManagementUnavailable(
                f"the management API at {self.place} refuses the user of HOLDFAST_BROKER_MANAGEMENT_URL:"
                " fix the password, or give it the tag `monitoring` and the vhost"
            )
        return self._content(answer)

    def _ask(self, path: str) -> httpx.Response:
        try:
            return self._client.get(path)
        except httpx.HTTPError as error:
            raise ManagementUnavailable(
                f"the management API at {self.place} can't be reached ({error}): enable the plugin"
                " rabbitmq_management, or fix HOLDFAST_BROKER_MANAGEMENT_URL"
            ) from error

    def _content(self, answer: httpx.Response) -> Any:  # noqa: ANN401 - JSON
        try:
            return answer.raise_for_status().json()
        except (httpx.HTTPStatusError, ValueError) as error:
            raise ManagementUnavailable(
                f"{self.place} does not answer as a management API ({answer.status_code}):"
                " fix HOLDFAST_BROKER_MANAGEMENT_URL"
            ) from error
