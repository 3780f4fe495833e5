"""Turns `holdfast init --api-url`, `--sellers-url` and `--console-url` into the web servers' settings."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from accounting.errors import BadUsage
from holdfast.deploy.processes import API, RELAY, SELLERS
from holdfast.deploy.secret_files import SETTINGS, SecretFiles
from holdfast.web_server import Listener, read_proxies
from infra.production import is_loopback
from infra.server_certificate import BadCertificate, load_certificate
from infra.settings import SettingsError, variable_of

_ANY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - the address is meant to be public
# The processes run without the capability for lower ports.
_FIRST_UNPRIVILEGED_PORT: Final = 1024


def add_public_addresses(
    files: SecretFiles, urls: Mapping[str, str], proxies: str | None, *, is_host: bool
) -> None:
    """
    Add, in memory, the settings with which each process in `urls` is reached at its URL.

    The relays get the API's URL to check, unless they have that setting already, even an empty one.

    Raises:
        BadUsage: a URL or certificate is unusable, or a file has another value.
    """
    if not is_host and (proxies or urls.keys() - {API.name, SELLERS.name}):
        raise BadUsage(
            "for containers, give only --api-url and --sellers-url: their deployment files have the rest"
        )
    if proxies and not urls:
        raise BadUsage("--proxies needs --api-url, --sellers-url or --console-url")
    for name, url in urls.items():
        parts = urlsplit(url)
        if parts.scheme != "https" or parts.path not in {"", "/"} or parts.query or parts.fragment:
            raise BadUsage(f"--{name}-url must have the form https://HOST:PORT")
        settings = {} if name == API.name else {"url": url.removesuffix("/")}
        if is_host:
            settings |= _behind_proxy(name, proxies) if proxies else _serving_tls(files.folder, name, url)
        for suffix, value in settings.items():
            setting = f"{name}_{suffix}"
            # `api` creates the links to the seller page, and `payout` verifies its passkeys.
            file = SETTINGS if setting == "sellers_url" else name
            if (stored := files.add(file, setting, value)) != value:
                raise BadUsage(
                    f"{files.path(file)} has {variable_of(setting)}={stored}, not {value}: leave out"
                    f" --{name}-url, or change that file"
                )
    if API.name in urls and not files.has(RELAY.name, "api_check_url"):
        files.add(RELAY.name, "api_check_url", urls[API.name].removesuffix("/"))


def _behind_proxy(name: str, proxies: str) -> dict[str, str]:
    try:
        networks = read_proxies(
            Listener(name=name, address=_ANY_ADDRESS, port=0, tls_certificate=None, tls_key=None), proxies
        )
    except SettingsError as error:
        raise BadUsage(f"--proxies: {str(error).partition(': ')[2]}") from None
    is_local = all(network.is_loopback for network in networks)
    return {"proxies": proxies} | ({} if is_local else {"address": _ANY_ADDRESS})


def _serving_tls(folder: Path, name: str, url: str) -> dict[str, str]:
    certificate = folder / f"{name}.crt"
    key = folder / f"{name}.key"
    parts = urlsplit(url)
    try:
        load_certificate(certificate, key)
    except BadCertificate as error:
        raise BadUsage(
            f"--{name}-url needs {certificate} and {key}, or a TLS proxy in --proxies: {error}"
        ) from None
    settings = {"tls_certificate": str(certificate), "tls_key": str(key)}
    if not is_loopback(parts.hostname or ""):
        settings["address"] = _ANY_ADDRESS
    if (parts.port or 0) >= _FIRST_UNPRIVILEGED_PORT:
        settings["port"] = str(parts.port)
    return settings
