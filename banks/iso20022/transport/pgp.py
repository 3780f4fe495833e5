"""OpenPGP through GnuPG: signs and encrypts payment files, and decrypts and verifies the bank's files."""

import codecs
import math
import os
import re
import shutil
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import gnupg

from banks.iso20022.formats.detection import MAX_FILE_BYTES
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.profile import Pgp
from banks.iso20022.transport.folders import is_being_written
from banks.startup_errors import CannotStart
from infra.files import BadText, read_text

_OPTIONS = (
    "--no-options",
    # Keys come only from the profile's files, never from the network or a message.
    "--disable-dirmngr",
    "--no-auto-key-locate",
    "--no-auto-key-retrieve",
    # The profile's fingerprints decide whom to trust.
    "--trust-model=always",
    "--pinentry-mode=loopback",
)
_ARMOR = re.compile(rb"(?:\xef\xbb\xbf)?\s*-----BEGIN PGP ")
# The tags, in both packet formats, of a session key, signature, compressed data and marker (RFC 9580, 10.3).
_FIRST_BYTES = frozenset(
    byte for tag in (1, 2, 4, 8, 10) for byte in (0xC0 | tag, *(0x80 | tag << 2 | n for n in range(4)))
)
# In GnuPG's key listing: revoked, invalid and disabled.
_UNUSABLE = ("r", "i", "d")
_SIGN = "s"
_ENCRYPT = "e"
# The first pattern that GnuPG's output matches explains why a message was not decrypted.
_CAUSES = (
    ("not integrity protected", "it has no integrity packet (MDC); ask the bank to turn that on"),
    ("exceeded --max-output", f"its content is past the limit of {MAX_FILE_BYTES >> 30} GiB"),
    (
        r"(?s)\A(?!.*\] (PLAINTEXT|ENC_TO) ).*(\] NEWSIG|verification suppressed)",
        "it is a detached signature; ask the bank to sign within the file",
    ),
    ("Bad passphrase|we are in batchmode", "pgp.passphrase_file does not unlock the key that it needs"),
    (
        r"(?i)unknown (version|algorithm)|(unknown|invalid) cipher",
        "this GnuPG does not know its version or cipher",
    ),
)


class Keyring:
    """
    The profile's keys, in a private temporary folder that lasts until `close`. Thread-safe.

    Systems delete old temporary files, so the keys also stay in memory, and are imported again if necessary.
    """

    def __init__(self, terms: Pgp) -> None:
        """
        Import and check the keys.

        Raises:
            CannotStart: GnuPG is missing, or a key or the passphrase is wrong.
        """
        self._terms = terms
        self.expires_at: dict[str, float] = {}
        """By fingerprint: the Unix time at which a key can no longer do its job; infinite if never."""
        self._passphrase = _read_passphrase(terms.passphrase_file)
        files = {"key_file": terms.key_file, "bank_key_file": terms.bank_key_file}
        self._keys = {f"pgp.{setting}: {path}": _read_keys(setting, path) for setting, path in files.items()}
        self._using = threading.Lock()
        self._is_closed = False
        self._open()

    def _open(self) -> None:
        # Always a new folder: any user may have taken the name of a deleted one.
        self._home = tempfile.TemporaryDirectory(prefix="holdfast-pgp-", ignore_cleanup_errors=True)
        try:
            self._gpg = _open_gpg(self._home.name)
            self._import_keys()
            self._check_signing()
        except CannotStart:
            self._home.cleanup()
            raise
        self._imported = self._list_files()

    def _list_files(self) -> set[tuple[Path, int, int]]:
        """Return each key file with its owner, and the size of the public keyring, which GnuPG recreates."""
        home = Path(self._home.name)
        public = {(path, path.stat().st_uid, path.stat().st_size) for path in home.glob("pubring.kbx")}
        return public | {(path, path.stat().st_uid, 0) for path in home.glob("private-keys-v1.d/*.key")}

    @contextmanager
    def _intact(self) -> Iterator[gnupg.GPG]:
        """Yield GnuPG with all keys; raise `OSError` if any is lost, so that no file is blamed for that."""
        with self._using:
            if self._list_files() != self._imported and not self._is_closed:
                self._home.cleanup()
                try:
                    self._open()
                except CannotStart as error:
                    raise OSError(f"PGP: cannot restore the deleted keyring: {error}") from None
            yield self._gpg
            if self._list_files() != self._imported:
                raise OSError("PGP: the temporary keyring was deleted while in use")

    def _import_keys(self) -> None:
        terms = self._terms
        for source, content in self._keys.items():
            if not self._gpg.import_keys(content).fingerprints:
                raise CannotStart(f"{source} has no key that GnuPG can import")
        if terms.fingerprint not in self._gpg.list_keys(secret=True).fingerprints:
            raise CannotStart(f"pgp.fingerprint: {terms.key_file} has no private key {terms.fingerprint}")
        keys = {key["fingerprint"]: key for key in self._gpg.list_keys()}
        uses = [
            ("fingerprint", terms.fingerprint, _SIGN),
            ("bank_fingerprint", terms.bank_fingerprint, _ENCRYPT),
        ]
        uses += [("bank_signers", signer, _SIGN) for signer in terms.signers]
        for setting, fingerprint, use in uses:
            if fingerprint not in keys:
                raise CannotStart(f"pgp.{setting}: {terms.bank_key_file} has no primary key {fingerprint}")
            until = _usable_until(keys[fingerprint], use)
            if until is None:
                verb = "sign" if use == _SIGN else "encrypt"
                raise CannotStart(f"pgp.{setting}: the key {fingerprint} is revoked or cannot {verb}")
            self.expires_at[fingerprint] = min(until, self.expires_at.get(fingerprint, math.inf))
        # The bank encrypts to our key, unless that only signs.
        if (until := _usable_until(keys[terms.fingerprint], _ENCRYPT)) is not None:
            self.expires_at[terms.fingerprint] = min(until, self.expires_at[terms.fingerprint])

    def _check_signing(self) -> None:
        # With an expired key the connector still starts, because it can read the bank's files.
        if self.expires_at[self._terms.fingerprint] <= time.time():
            return
        signer = ["--local-user", self._terms.fingerprint]
        if self._gpg.sign(b"check", passphrase=self._passphrase, extra_args=signer).returncode != 0:
            raise CannotStart(
                f"pgp.key_file: GnuPG cannot sign with {self._terms.fingerprint}; check pgp.passphrase_file"
            )

    def encrypt(self, content: bytes, name: str) -> bytes:
        """
        Sign a file with our key and encrypt it to the bank's.

        Raises:
            OSError: a key has expired, or GnuPG failed.
        """
        terms = self._terms
        with self._intact() as gpg:
            result = gpg.encrypt(
                content,
                terms.bank_fingerprint,
                sign=True,
                passphrase=self._passphrase,
                armor=terms.armor,
                # Unlike `--default-key`, this never falls back to another key.
                extra_args=["--local-user", terms.fingerprint, f"--set-filename={plain_name(name)}"],
            )
        if not result.ok or result.returncode != 0:
            raise OSError(f"PGP: cannot sign and encrypt {name} ({result.status}); check the keys' expiry")
        return bytes(result.data)

    def decrypt(self, source: Path, target: Path) -> bool:
        """
        Write a message's content to `target`; return whether it has a signature, which is then the bank's.

        Raises:
            Unreadable: it can't be decrypted, or has any other signature; `target` must not be used.
            OSError: the disk is full.
        """
        signers = self._terms.signers
        options = [f"--max-output={MAX_FILE_BYTES}", *([] if signers else ["--skip-verify"])]
        with self._intact() as gpg, source.open("rb") as file:
            if file.read(len(codecs.BOM_UTF8)) != codecs.BOM_UTF8:
                file.seek(0)
            result = gpg.decrypt_file(
                file, passphrase=self._passphrase, output=str(target), extra_args=options
            )
        if result.returncode != 0 and "No space left on device" in result.stderr:
            raise OSError(f"PGP: no space left to decrypt {source.name}")
        if result.returncode < 0 or "gpg: can't connect to the" in result.stderr:
            raise OSError(f"PGP: GnuPG or its agent stopped while decrypting {source.name}")
        has_failed = result.returncode != 0 or not target.exists()
        if has_failed and (cause := _find_cause(result.stderr)):
            raise Unreadable(f"cannot be decrypted: {cause}")
        # A message may also be encrypted to keys that are not ours.
        problems = [problem for problem in result.problems if problem["status"] != "no secret key"]
        if problems:
            raise Unreadable(
                f"its PGP signature is not valid: {problems[-1]['status']} ({problems[-1]['keyid']})"
            )
        if has_failed:
            raise Unreadable("cannot be decrypted: it is damaged or incomplete")
        # `valid` would be true for any key in the ring, including ours.
        signed_by = {signature.get("pubkey_fingerprint", "") for signature in result.sig_info.values()}
        if signed_by and signed_by.isdisjoint(signers):
            raise Unreadable(f"is signed by {min(signed_by)}, which is not in pgp.bank_signers")
        return bool(signed_by)

    def close(self) -> None:
        """Delete the keyring; GnuPG's agent then exits."""
        self._is_closed = True
        self._home.cleanup()


def is_armored(path: Path) -> bool:
    with path.open("rb") as file:
        return _ARMOR.match(file.read(512)) is not None


def starts_with_packet(path: Path) -> bool:
    """Whether a file begins like a binary PGP message, as some text in Latin-1 also does."""
    with path.open("rb") as file:
        return not _FIRST_BYTES.isdisjoint(file.read(1))


def plain_name(name: str) -> str:
    """Return a file's name without the suffix of a PGP message."""
    plain = re.sub(r"(?i)\.(?:pgp|gpg|asc)\Z", "", name)
    # A file with a temporary name would never be read.
    return plain if plain and not is_being_written(plain) else name


def _open_gpg(home: str) -> gnupg.GPG:
    # No secret of the connector's environment reaches GnuPG, and its messages are in English.
    environment = {"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C"}
    if agent := shutil.which("gpg-agent"):
        with suppress(OSError, ValueError):
            return gnupg.GPG(gnupghome=home, options=[*_OPTIONS, f"--agent-program={agent}"], env=environment)
    raise CannotStart("pgp: cannot run `gpg` and `gpg-agent`; install GnuPG 2.2 or later")


def _find_cause(output: str) -> str | None:
    """Return the cause of a failure from GnuPG's status lines and messages, if they name one."""
    for pattern, cause in _CAUSES:
        if re.search(pattern, output):
            return cause
    if "[GNUPG:] DECRYPTION_INFO" not in output and (keys := re.findall(r"NO_SECKEY ([0-9A-F]{16})", output)):
        return f"it is encrypted to the key {keys[0]}, which is not in pgp.key_file"
    return None


def _read_keys(setting: str, path: Path) -> bytes:
    try:
        content = path.read_bytes()
    except OSError as error:
        raise CannotStart(f"pgp.{setting}: {path}: {error.strerror}") from None
    # A file may be several files joined together, each with its own byte order mark.
    return content.replace(codecs.BOM_UTF8 + b"-----BEGIN PGP ", b"-----BEGIN PGP ")


def _read_passphrase(path: Path | None) -> str | None:
    if path is None:
        return None
    try:
        lines = read_text(path).splitlines()
    except (OSError, BadText) as error:
        raise CannotStart(f"pgp.passphrase_file: {error}") from None
    if len(lines) != 1 or "\0" in lines[0]:
        raise CannotStart(f"pgp.passphrase_file: {path} must have one line")
    # python-gnupg encodes text as Latin-1, and GnuPG expects the passphrase's UTF-8 bytes.
    return lines[0].encode().decode("latin-1")


def _usable_until(key: Mapping[str, Any], use: str) -> float | None:
    """Return when the last part of a key that has this capability expires; None if it has none."""

    def expiry(part: Mapping[str, Any]) -> float:
        return float(part["expires"] or math.inf)

    parts = [key, *key.get("subkey_info", {}).values()]
    able = [expiry(part) for part in parts if use in part["cap"] and part["trust"] not in _UNUSABLE]
    if not able:
        return None
    last_expiry = max(able)
    # A subkey ends with its primary key.
    return min(expiry(key), last_expiry)
