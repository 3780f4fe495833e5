"""The administrator's requests to RabbitMQ's management API: the virtual host, users and permissions."""

import socket
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlsplit

import httpx

from accounting.errors import CommandFailed
from holdfast.deploy.trust import certificate_remedy
from holdfast.deploy.urls import login_of, with_login
from infra.rabbitmq.access import BrokerUser, permission_definitions
from infra.rabbitmq.amqp import SOCKET_TIMEOUT_SECONDS
from infra.rabbitmq.user_rights import Rights, findings_of_rights, is_sender, renewed_senders
from infra.tls import http_target, split_ca_file, verifying_context

_TIMEOUT_SECONDS = 60.0
_MAX_REASON_CHARACTERS = 300


@dataclass(frozen=True, slots=True)
class Broker:
    """The broker's existing users and vhost. Users are broker-wide, while permissions are per vhost."""

    has_vhost: bool
    users: frozenset[str]
    permitted: frozenset[str]
    """The users that have any permission in the virtual host."""
    up_to_date: frozenset[str]
    """The users whose permissions in the virtual host are those of this release."""
    outdated_senders: tuple[str, ...] = ()
    """The shops' and banks' users whose permissions are those of an earlier release."""


def require_listener(broker_url: str) -> None:
    """
    Check the AMQP address and its certificate without a user, before a mistake gets into every file.

    Raises:
        CommandFailed: nothing listens there, or its certificate is not trusted.
    """
    parts = urlsplit(broker_url)
    has_tls = parts.scheme == "amqps"
    host = parts.hostname
    port = parts.port or (5671 if has_tls else 5672)
    ca_file = split_ca_file(broker_url)[1]
    try:
        with socket.create_connection((host, port), SOCKET_TIMEOUT_SECONDS) as connection:
            if has_tls:
                verifying_context(ca_file).wrap_socket(connection, server_hostname=host).close()
    except OSError as error:
        remedy = certificate_remedy(error, has_ca_file=ca_file is not None) or "check --broker-url"
        raise CommandFailed(f"the broker at {host}:{port} can't be reached ({error}): {remedy}") from error


class BrokerAdmin:
    """The management API, for one virtual host. Every method raises `CommandFailed` if a request fails."""

    def __init__(self, management_url: str, vhost: str) -> None:
        self._vhost = vhost
        self._login = login_of(management_url)
        self._has_ca_file = split_ca_file(management_url)[1] is not None
        self._base_url, self._context = http_target(with_login(management_url, None))

    def read(self) -> Broker:
        users = frozenset(user["name"] for user in self._list("users"))
        if self._vhost not in {vhost["name"] for vhost in self._list("vhosts")}:
            return Broker(has_vhost=False, users=users, permitted=frozenset(), up_to_date=frozenset())
        rights = self._read_rights()
        permitted = frozenset(row["user"] for row in rights.permissions)
        up_to_date = permitted - {finding.name for finding in findings_of_rights(rights)}
        outdated = sorted(user.name for user in renewed_senders(rights))
        return Broker(
            has_vhost=True,
            users=users,
            permitted=permitted,
            up_to_date=up_to_date,
            outdated_senders=tuple(outdated),
        )

    def create_vhost(self) -> None:
        self._request("POST", "definitions", {"vhosts": [{"name": self._vhost}]})

    def permit(self, users: Collection[BrokerUser], new_passwords: Mapping[str, str]) -> None:
        """Set the users' permissions, and create those in `new_passwords`. Others keep their passwords."""
        self._request("POST", "definitions", permission_definitions(users, self._vhost, new_passwords))

    def renew_senders(self) -> None:
        """Give shops' and banks' users this release's event types. Their scopes and passwords stay."""
        # Read again: migrations take time, and rights that were withdrawn meanwhile must not come back.
        if users := list(renewed_senders(self._read_rights())):
            self.permit(users, {})

    def find_sender_warnings(self) -> list[str]:
        """Describe each shop's or bank's user whose permissions are not those of this release."""
        findings = findings_of_rights(self._read_rights())
        return [
            f"{finding.name} was not renewed, because {finding.detail}"
            for finding in findings
            if is_sender(finding.name)
        ]

    def _read_rights(self) -> Rights:
        path = f"vhosts/{quote(self._vhost, safe='')}"
        return Rights(self._list(f"{path}/permissions"), self._list(f"{path}/topic-permissions"))

    def _list(self, path: str) -> list[dict[str, Any]]:
        try:
            found = self._request("GET", path).json()
        except ValueError:
            found = None
        if not isinstance(found, list):
            raise CommandFailed(
                f"{self._base_url} does not answer as a management API: fix HOLDFAST_BROKER_MANAGEMENT_URL"
            )
        return found

    def _request(self, method: str, path: str, body: object = None) -> httpx.Response:
        at = f"the management API at {self._base_url}"
        try:
            response = httpx.request(
                method,
                f"{self._base_url.rstrip('/')}/api/{path}",
                json=body,
                auth=(self._login.name, self._login.password),
                verify=self._context,
                timeout=_TIMEOUT_SECONDS,
                # A proxy configured in the environment would see the password.
                trust_env=False,
            )
        except httpx.HTTPError as error:
            remedy = (
                certificate_remedy(error, has_ca_file=self._has_ca_file)
                or "enable the plugin rabbitmq_management, or fix HOLDFAST_BROKER_MANAGEMENT_URL"
            )
            raise CommandFailed(f"{at} can't be reached ({error}): {remedy}") from error
        if response.status_code in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            raise CommandFailed(
                f"{at} refuses the user {self._login.name}: fix the password in"
                " HOLDFAST_BROKER_MANAGEMENT_URL, or give the user the tag `administrator`"
            )
        if not response.is_success:
            reason = response.text[:_MAX_REASON_CHARACTERS]
            raise CommandFailed(f"{at} answered {method} /api/{path} with {response.status_code}: {reason}")
        return response
