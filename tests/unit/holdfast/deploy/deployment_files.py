"""Parsers for the files that `holdfast deploy write` writes."""

import configparser
import copy
import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

import yaml

from holdfast.deploy.manifests import FILES, render_files
from holdfast.launcher.catalogue import PROCESSES

WRITTEN = render_files()
ALERTS = sorted(FILES.glob("monitoring/alerts/*.yaml"))
NAMES = sorted(PROCESSES)

Document = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Manifest:
    path: PurePosixPath
    document: Document

    @property
    def kind(self) -> str:
        return str(self.document["kind"])

    @property
    def name(self) -> str:
        return str(self.document["metadata"]["name"])

    @property
    def is_kubernetes_own(self) -> bool:
        """Whether the kind is built into Kubernetes, rather than defined by a tool or an extension."""
        group = str(self.document["apiVersion"]).partition("/")[0]
        return "." not in group or (group.endswith(".k8s.io") and not group.startswith("kustomize"))


@functools.cache
def _parsed(name: str) -> list[Document]:
    return list(yaml.load_all(WRITTEN[name], Loader=yaml.CSafeLoader))


def documents(name: str) -> list[Document]:
    """Return what a YAML file holds; it is parsed once, and each caller gets a copy of its own."""
    return copy.deepcopy(_parsed(name))


def manifests() -> list[Manifest]:
    return [
        Manifest(PurePosixPath(name), document)
        for name in WRITTEN
        if name.startswith("kubernetes/")
        for document in documents(name)
    ]


def workloads() -> dict[str, Manifest]:
    """Return each process's Deployment or StatefulSet."""
    return {
        workload.name.removeprefix("holdfast-"): workload for workload in of_kind("Deployment", "StatefulSet")
    }


def pod_labels(manifest: Manifest) -> dict[str, str]:
    return manifest.document["spec"]["template"]["metadata"]["labels"]


def of_kind(*kinds: str) -> list[Manifest]:
    return [manifest for manifest in manifests() if manifest.kind in kinds]


def pod_of(manifest: Manifest) -> Document:
    return dict(manifest.document["spec"].get("jobTemplate", manifest.document)["spec"]["template"]["spec"])


def environment_of(container: Document) -> dict[str, object]:
    """Return a container's variables, from both the settings' ConfigMap and its own `env`."""
    [settings] = of_kind("ConfigMap")
    given: dict[str, object] = dict(settings.document["data"])
    return given | {entry["name"]: entry.get("valueFrom") or entry["value"] for entry in container["env"]}


def compose() -> Document:
    [document] = documents("compose.yaml")
    return document


def prometheus_configuration() -> Document:
    [document] = documents("monitoring/prometheus.yml")
    return document


class Unit:
    """A systemd unit, in which a key may appear more than once."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.entries = list(_entries(text))

    def all(self, section: str, name: str) -> list[str]:
        return [value for in_section, key, value in self.entries if (in_section, key) == (section, name)]

    def single(self, section: str, name: str) -> str:
        [value] = self.all(section, name)
        return value


def units() -> dict[str, Unit]:
    """Return the units by process."""
    named = {name: re.fullmatch(r"systemd/holdfast-(?!fetch)(.+)@\.service", name) for name in WRITTEN}
    return {found[1]: Unit(WRITTEN[name]) for name, found in named.items() if found}


def _entries(text: str) -> Iterator[tuple[str, str, str]]:
    section = ""
    for line in text.splitlines():
        if not line or line.startswith("#"):
            continue
        if header := re.fullmatch(r"\[(\w+)\]", line):
            section = header[1]
            continue
        name, equals, value = line.partition("=")
        if not equals:
            raise configparser.ParsingError(line)
        yield section, name, value
