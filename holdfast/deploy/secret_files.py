"""
The folder that `holdfast init` writes: shared settings, and one environment file per process.

These files are the only record of an installation's secrets, so variables are added and never changed.
"""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from accounting.errors import CommandFailed
from holdfast.deploy.processes import RELAY, optional_secrets_of, secret_key, secrets_of
from holdfast.launcher.catalogue import LaunchError, Process
from holdfast.launcher.env_files import read_file
from infra.files import read_text, write_whole
from infra.settings import SettingsError, read_secret, variable_of

SETTINGS: Final = "settings"
# What operators add to their database login, for `doctor` and `topology verify`.
OPERATORS: Final = "operators"
CA_FILE: Final = Path("tls") / "ca.pem"
KUBERNETES_SECRETS: Final = "secrets.yaml"
_OWNER_ONLY: Final = 0o600
_SHARED_IN_KUBERNETES: Final = ("database_schema", "broker_streams", "sellers_url")


class SecretFiles:
    """The folder's variables, with additions that stay in memory until `write`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._stored: dict[str, dict[str, str]] = {}
        self.added: dict[str, dict[str, str]] = {}

    def path(self, name: str) -> Path:
        return self.folder / f"{name}.env"

    def variables(self, name: str) -> dict[str, str]:
        """Return one file's variables; none if it does not exist."""
        if name not in self._stored:
            try:
                self._stored[name] = read_file(self.path(name)) if self.path(name).exists() else {}
            except LaunchError as error:
                raise CommandFailed(str(error)) from None
        return self._stored[name] | self.added.get(name, {})

    def environment(self, name: str) -> dict[str, str]:
        """Return what a process gets: the shared settings, overridden by its own file."""
        return self.variables(SETTINGS) | self.variables(name)

    def get(self, name: str, setting: str) -> str | None:
        """Return a process's setting, also if it is kept in a separate file."""
        try:
            return read_secret(setting, self.environment(name)) or None
        except SettingsError as error:
            raise CommandFailed(f"{self.path(name)}: {error}") from error

    def has(self, name: str, setting: str) -> bool:
        """Whether a process has a setting's variable, even an empty one."""
        return variable_of(setting) in self.environment(name)

    def first(self, names: Iterable[str], setting: str) -> str | None:
        """Return a setting from the first of the named processes' files that has it, or None."""
        return next(filter(None, (self.get(name, setting) for name in names)), None)

    def add(self, name: str, setting: str, value: str) -> str:
        """Add a setting unless the process has it; return the value in force."""
        stored = self.get(name, setting)
        if stored is not None:
            return stored
        if "'" in value or not value.isprintable():
            raise CommandFailed(f"{variable_of(setting)} must have no quotes or control characters")
        self.added.setdefault(name, {})[variable_of(setting)] = value
        return value

    def write(self, name: str) -> None:
        """Append a file's new variables atomically and durably, in a form for shells, systemd and Compose."""
        path = self.path(name).resolve()
        before = read_text(path).rstrip("\n") + "\n" if path.exists() else ""
        lines = "".join(f"{variable}='{value}'\n" for variable, value in self.added[name].items())
        write_whole(path, before + lines, mode=0o644 if name == SETTINGS else _OWNER_ONLY, durable=True)

    def write_kubernetes_secrets(
        self, processes: Iterable[Process], *, namespace: str, more: Mapping[str, Mapping[str, str]]
    ) -> None:
        """Write the secrets, each process's extra keys in `more`, and the CA as Kubernetes manifests."""
        documents = []
        for process in processes:
            settings = (*secrets_of(process), *optional_secrets_of(process))
            values = {secret_key(setting): self.get(process.name, setting) for setting in settings}
            data = {key: value for key, value in values.items() if value} | dict(more.get(process.name, {}))
            if process == RELAY and self.has(RELAY.name, "api_check_url"):
                # An empty value switches the check off, which a missing one does not.
                data.setdefault(secret_key("api_check_url"), "")
            documents.append(_manifest(namespace, "Secret", f"holdfast-{process.name}", "stringData", data))
        shared = {name: self.get(SETTINGS, name) for name in _SHARED_IN_KUBERNETES}
        if data := {variable_of(name): value for name, value in shared.items() if value}:
            documents.append(_manifest(namespace, "ConfigMap", "holdfast-schema", "data", data))
        if (self.folder / CA_FILE).exists():
            data = {CA_FILE.name: read_text(self.folder / CA_FILE)}
            documents.append(_manifest(namespace, "ConfigMap", "holdfast-ca", "data", data))
        write_whole(self.folder / KUBERNETES_SECRETS, "".join(documents), mode=_OWNER_ONLY)


def _manifest(namespace: str, kind: str, name: str, field: str, data: Mapping[str, str]) -> str:
    # A JSON string is a YAML string.
    entries = "".join(f"  {key}: {json.dumps(value, ensure_ascii=False)}\n" for key, value in data.items())
    metadata = f"metadata: {{name: {name}, namespace: {namespace}}}"
    return f"---\napiVersion: v1\nkind: {kind}\n{metadata}\n{field}:\n{entries}"
