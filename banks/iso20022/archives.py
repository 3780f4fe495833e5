"""Unpacks what banks send packed: a day's statements often come as one zip."""

import lzma
import shutil
import zipfile
import zlib
from pathlib import Path

from banks.iso20022.folders import free_path, unfinished_name
from banks.iso20022.kept_files import sync_folder
from banks.iso20022.messages import Unreadable
from banks.iso20022.xml_files import MAX_FILE_BYTES

_MAX_MEMBERS = 10_000


def is_archive(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(4) == b"PK\x03\x04"


def unpack(path: Path, name: str, folder: Path) -> int:
    """
    Put the files of an archive of this name into a folder, each whole or not at all; return how many.

    Raises:
        Unreadable: it is damaged, or holds more than is read.
    """
    try:
        with zipfile.ZipFile(path) as archive:
            members = [member for member in archive.infolist() if not member.is_dir()]
            if len(members) > _MAX_MEMBERS or sum(member.file_size for member in members) > MAX_FILE_BYTES:
                raise Unreadable("holds more than can be unpacked")
            for member in members:
                # Use the base name only, against path traversal; two members may share a base name.
                whole = free_path(folder / f"{Path(name).stem}.{Path(member.filename).name}")
                unfinished = folder / unfinished_name(whole.name)
                with archive.open(member) as source, unfinished.open("wb") as target:
                    shutil.copyfileobj(source, target)
                unfinished.replace(whole)
            sync_folder(folder)
            return len(members)
    except (
        zipfile.BadZipFile,
        zlib.error,
        lzma.LZMAError,
        RuntimeError,
        NotImplementedError,
        EOFError,
    ) as error:
        # Includes password-protected archives and unsupported compression methods.
        raise Unreadable(f"is no archive that can be unpacked: {type(error).__name__}") from None
