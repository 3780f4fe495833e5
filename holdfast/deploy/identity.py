"""
What separates an installation from others in one cluster and one Prometheus: its name and its virtual host.

The alert rules in `files/` are valid as they are, for the installation without a name: every selector has
`installation=""`. A named installation's rules are the same text with its name in that place.
"""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from accounting.errors import BadUsage
from holdfast.deploy.secret_files import SecretFiles
from holdfast.deploy.urls import vhost_of
from infra.files import BadText, read_text

NAME_FILE: Final = "installation"
VHOST_FILE: Final = "vhost"
# A folder with any of these holds deployment files. It may have secrets and certificates before that.
_WRITTEN: Final = (VHOST_FILE, "systemd", "kubernetes", "monitoring", "compose.yaml")
# With the prefix `holdfast-`, it must be valid as a Kubernetes namespace and as a Compose project.
_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
_NAME_RULE: Final = "1 to 40 lower-case letters, digits and inner hyphens, such as staging"
_QUEUE_SELECTOR: Final = re.compile(r"rabbitmq_detailed_queue_\w+\{")
_NEEDS_ESCAPE: Final = re.compile(r"[^A-Za-z0-9_./-]")


@dataclass(frozen=True, slots=True)
class Identity:
    name: str = ""
    """Empty for an installation without a name, which is how PromQL matches a missing label."""
    vhost: str | None = None
    """None if it is not known; queries then read the queues of all virtual hosts."""

    @property
    def namespace(self) -> str:
        """The Kubernetes namespace, and the Compose project."""
        return f"holdfast-{self.name}" if self.name else "holdfast"

    def scope_queries(self, text: str) -> str:
        """Return YAML whose PromQL selects this installation instead of the one without a name."""
        text = text.replace('installation=""', f'installation="{self.name}"')
        if self.vhost is None:
            return text
        # This escape means the same in plain, single-quoted and block scalars.
        vhost = _NEEDS_ESCAPE.sub(lambda found: f"\\U{ord(found[0]):08x}", self.vhost)
        return _QUEUE_SELECTOR.sub(lambda found: f'{found[0]}vhost="{vhost}", ', text)

    def scope_rules(self, text: str) -> str:
        """Return a rule file whose alerts read only this installation, and carry its name."""
        label = f'installation: "{self.name}", ' if self.name else ""
        return self.scope_queries(text).replace("labels: {", f"labels: {{{label}")

    def scope_dashboard(self, text: str) -> str:
        """Return a dashboard that opens with this installation."""
        dashboard = json.loads(text)
        variables = {variable["name"]: variable for variable in dashboard["templating"]["list"]}
        variables["installation"]["query"] = self.name
        for name, value in (("installation", self.name), ("vhost", self.vhost)):
            if value and name in variables:
                variables[name]["current"] = {"text": value, "value": value}
        return json.dumps(dashboard, indent=2, ensure_ascii=False) + "\n"


def find_name(folder: Path, given: str | None) -> str:
    """
    Return the name that an output folder remembers, else the given one, else an empty one.

    Raises:
        BadUsage: a name is invalid, or the folder remembers another.
    """
    if given is not None and not _NAME.fullmatch(given):
        raise BadUsage(f"--installation must be {_NAME_RULE}")
    path = folder / NAME_FILE
    stored = _read_line(path)
    if stored is None:
        return given or ""
    if not _NAME.fullmatch(stored):
        raise BadUsage(f"{path} must hold the installation's name: {_NAME_RULE}")
    if given not in {None, stored}:
        raise BadUsage(
            f"{folder} is for the installation {stored}, not {given}: use another folder for another"
            " installation"
        )
    return stored


def find_identity(folder: Path, given: str | None, env_dir: Path | None) -> Identity:
    """
    Return whose deployment files belong into `folder`: by what it remembers, the option and `init`'s folder.

    Raises:
        BadUsage: a name is invalid, two of them disagree, or only `env_dir` would name an unnamed folder.
    """
    name = find_name(folder, given)
    vhost = _read_line(folder / VHOST_FILE) or None
    if env_dir is None:
        return Identity(name, vhost)
    of_secrets = find_name(env_dir, name or None) if (env_dir / NAME_FILE).exists() else ""
    if name and not of_secrets:
        raise BadUsage(
            f"--env-dir: {env_dir} is for an installation without a name, not {name}: give the folder that"
            f" `init` wrote for {name}"
        )
    if of_secrets and not name and any((folder / written).exists() for written in _WRITTEN):
        raise BadUsage(
            f"nothing was written, because {folder} has the files of an installation without a name, and"
            f" --env-dir is for {of_secrets}: use another folder. Only if these files are {of_secrets}'s own,"
            f" add --installation {of_secrets}"
        )
    broker_url = SecretFiles(env_dir).first(("payment", "escrow", "relay", "set-up"), "broker_url")
    return Identity(of_secrets, vhost if broker_url is None else vhost_of(broker_url))


def _read_line(path: Path) -> str | None:
    try:
        return read_text(path).strip() if path.exists() else None
    except BadText as error:
        raise BadUsage(f"cannot read {path}: {error}") from None
