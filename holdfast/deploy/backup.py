"""What `holdfast deploy write --backup-to` must know: the storage, the database and the files to copy."""

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from accounting.errors import BadUsage
from banks.iso20022.profile import Profile
from holdfast.deploy.host import BANK_STATE, find_profile, is_hidden, plain_path
from holdfast.deploy.processes import SET_UP
from holdfast.deploy.secret_files import SecretFiles
from infra.database_hosts import conninfo_of, hosts_of
from infra.production import is_loopback
from infra.settings import read_schema

SCRIPT: Final = "/usr/local/sbin/holdfast-backup"
COPY_COMMAND: Final = (SCRIPT, "kept", "{path}", "{name}")


@dataclass(frozen=True, slots=True)
class Backup:
    """The values in the files of `files/backup/`. None of them needs quoting in a shell."""

    storage: Path
    """The mount point of a file system on another machine."""
    database: str
    schema: str
    port: str
    done: Path | None = None
    kept: Path | None = None
    """The connector's folders of these names; None without a connector."""
    bank_secrets: Sequence[Path] = ()
    """The connector's profile and keys."""
    bank_folders: Sequence[Path] = ()
    """Left out of the secrets' archive: a file that is restored into `out` would be sent again."""
    script: str = SCRIPT
    profile: Path | None = None
    """The connector's profile. Each run reads its `keep_done_days`, so that an edit takes effect."""


def read_backup(storage: Path, env_dir: Path | None) -> Backup:
    """
    Read the folder that `holdfast init` wrote, and the bank's profile that it names.

    Raises:
        BadUsage: the backup's files would not protect this installation.
    """
    if env_dir is None:
        raise BadUsage("--backup-to needs --env-dir")
    storage = plain_path(storage, "--backup-to")
    if storage == storage.parent or is_hidden(storage):
        raise BadUsage(f"--backup-to: the connector may not write to {storage}; use one such as /mnt/backup")
    files = SecretFiles(env_dir.absolute())
    database, port = _find_database(files)
    backup = Backup(storage, database, read_schema(files.environment(SET_UP.name)), port)
    found = find_profile(files)
    if found is None:
        return backup
    path, profile = found
    folders = profile.folders
    if folders.copy_command != COPY_COMMAND:
        raise BadUsage(
            f"--backup-to: a restore needs every payment file on the storage, so put this line into [folders]"
            f" of {path}: copy_command = {json.dumps(COPY_COMMAND)}"
        )
    exchanged = folders.out, folders.incoming, folders.done, folders.refused, folders.kept
    # An archive holds only the link of a symbolic link, so it needs the target too.
    secrets = {place for link in (BANK_STATE, path, *_find_keys(profile)) for place in (link, link.resolve())}
    outermost = sorted(secret for secret in secrets if secrets.isdisjoint(secret.parents))
    return replace(
        backup,
        profile=plain_path(path, str(path)),
        done=plain_path(folders.done, str(path)),
        kept=plain_path(folders.kept, str(path)),
        bank_secrets=[plain_path(secret, str(path)) for secret in outermost],
        bank_folders=[plain_path(folder.resolve(), str(path)) for folder in exchanged],
    )


def _find_database(files: SecretFiles) -> tuple[str, str]:
    """Return the database's name and port."""
    given = conninfo_of(files.get(SET_UP.name, "database_url") or "postgresql://")
    hosts = hosts_of(given)
    if len(hosts) != 1 or not is_loopback(hosts[0].address or hosts[0].name):
        raise BadUsage(
            f"--backup-to needs PostgreSQL on this machine's loopback address, which"
            f" {files.path(SET_UP.name)} does not name. Back up another server where it runs"
        )
    database = given.get("dbname", "")
    if not re.fullmatch(r"\w[\w-]*", database):
        raise BadUsage("--backup-to needs a database whose name has only letters, digits, _ and -")
    return database, hosts[0].port


def _find_keys(profile: Profile) -> Iterator[Path]:
    for part in (profile.bank, profile.sftp, profile.pgp, profile.interface):
        yield from (value for _name, value in part or () if isinstance(value, Path))
