"""The client's cryptography: Standard Webhooks signatures, and JWE encryption of secrets."""

import base64
import hmac
import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from joserfc import jwe
from joserfc.errors import JoseError
from joserfc.jwk import OKPKey

from holdfast_client.errors import BadKey, BadSignature

StrPath = str | os.PathLike[str]

_HMAC_PREFIX = "whsec_"
_HMAC_BYTES = range(24, 65)
_SEED_BYTES = 32
_KEY_HINT_BYTES = 4
_BUYER_LINK_PREFIX = b"holdfast buyer link\n"
_SHOP_ID = re.compile(r"[a-z0-9-]{1,64}")
# The seed is in base64 or base64url, with or without its padding.
_API_KEY = re.compile(r"hf_(?P<shop>[a-z0-9-]{1,64})_(?P<seed>[\w+/-]{43})=?", re.ASCII)
# No encoding of a key has a dot, and JSON or a URL with a login has one of the excluded characters.
_PATH_WITH_SUFFIX = re.compile(r'[^{"@=\n]*\.[a-z]{2,8}(-key)?')
_SHORT_NAME = re.compile(r"[\w.-]{1,24}")
_NOT_SHOWN = "the given path, which is not shown because it may be a secret"


class SigningKey:
    """
    A shop's key: a base64 Ed25519 seed of 32 bytes, or an HMAC secret as `whsec_<base64>`.

    An API key, `hf_<shop>_<seed>`, is such a seed too. It then signs, and is never sent.
    """

    def __init__(self, text: str) -> None:
        """
        Parse a key.

        Raises:
            BadKey: the text is not a key in a supported format.
        """
        text = text.strip()
        if api_key := _API_KEY.fullmatch(text):
            text = api_key["seed"].replace("-", "+").replace("_", "/") + "="
        is_hmac = text.startswith(_HMAC_PREFIX)
        try:
            raw = base64.b64decode(text.removeprefix(_HMAC_PREFIX), validate=True)
        except ValueError:
            raw = b""
        if len(raw) not in (_HMAC_BYTES if is_hmac else (_SEED_BYTES,)):
            raise BadKey(
                "a signing key is 32 bytes in base64, an API key (hf_...), or whsec_ and 24 to 64 bytes in"
                " base64"
            )
        self._key = raw if is_hmac else Ed25519PrivateKey.from_private_bytes(raw)

    @classmethod
    def from_file(cls, path: StrPath) -> Self:
        """Read a key from a file."""
        content = _read(
            path,
            "pass a file's path, or the key itself as `SigningKey(text)`"
            if _may_be_secret(path)
            else f"create it with `python -m holdfast_client keygen {path}`",
        )
        try:
            return cls(content.decode("utf-8-sig", errors="replace"))
        except BadKey as error:
            raise BadKey(f"{path}: {error}") from None

    @property
    def is_hmac(self) -> bool:
        return isinstance(self._key, bytes)

    @property
    def public_key(self) -> str:
        """The public key in base64, as `holdfast shop key add --ed25519` expects it."""
        if isinstance(self._key, bytes):
            raise BadKey("an HMAC secret has no public key")
        return base64.b64encode(self._key.public_key().public_bytes_raw()).decode()

    def sign_buyer_link(self, content: bytes) -> bytes:
        """Return the start of the public key, and a signature that is valid for no event."""
        if isinstance(self._key, bytes):
            raise BadKey(
                "a buyer's link needs an Ed25519 or API key, because the page cannot verify an HMAC secret:"
                " create one with `python -m holdfast_client keygen`, and have it registered"
            )
        key_hint = self._key.public_key().public_bytes_raw()[:_KEY_HINT_BYTES]
        return key_hint + self._key.sign(_BUYER_LINK_PREFIX + content)

    def sign(self, message_id: str, timestamp: int, body: bytes) -> dict[str, str]:
        """Return the three signature headers of a message."""
        signed = f"{message_id}.{timestamp}.".encode() + body
        if isinstance(self._key, bytes):
            scheme = "v1"
            signature = hmac.digest(self._key, signed, "sha256")
        else:
            scheme = "v1a"
            signature = self._key.sign(signed)
        return {
            "webhook-id": message_id,
            "webhook-timestamp": str(timestamp),
            "webhook-signature": f"{scheme},{base64.b64encode(signature).decode()}",
        }


def generate_key(path: StrPath) -> str:
    """Create an Ed25519 key file that only its owner may read, unless it exists; return the public key."""
    _create(path, base64.b64encode(Ed25519PrivateKey.generate().private_bytes_raw()))
    return SigningKey.from_file(path).public_key


def generate_api_key(shop: str, path: StrPath) -> str:
    """Like `generate_key`, but the file holds a key for the HTTP API, `hf_<shop>_<seed>`."""
    if not _SHOP_ID.fullmatch(shop):
        raise BadKey("a shop's id has 1 to 64 of the characters a-z, 0-9 and -")
    prefix = f"hf_{shop}_"
    seed = base64.urlsafe_b64encode(Ed25519PrivateKey.generate().private_bytes_raw()).rstrip(b"=")
    _create(path, prefix.encode() + seed)
    stored = _read(path, "choose another file").decode("utf-8-sig", errors="replace").strip()
    api_key = _API_KEY.fullmatch(stored)
    if api_key is None or api_key["shop"] != shop:
        raise BadKey(f"{path} exists, and holds no API key of the shop {shop}")
    return SigningKey(stored).public_key


def _create(path: StrPath, line: bytes) -> None:
    try:
        with suppress(FileExistsError):
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with os.fdopen(descriptor, "wb") as file:
                file.write(line + b"\n")
    except OSError as error:
        raise BadKey(f"cannot create {_describe(path)}: {error.strerror}") from None


class HoldfastKeys:
    """Holdfast's public keys, from the JWK Set that `holdfast keys public --json` prints."""

    def __init__(self, path: StrPath) -> None:
        advice = "an operator creates it with `holdfast keys public --json`"
        self._path = path
        content = read_json(path, advice)
        try:
            jwks = content["keys"]
            self._verifying = [
                Ed25519PublicKey.from_public_bytes(base64.urlsafe_b64decode(jwk["x"] + "="))
                for jwk in jwks
                if jwk["use"] == "sig"
            ]
            sealing = next(jwk for jwk in jwks if jwk["use"] == "enc")
            self._sealing_id = sealing["kid"]
            self._sealing = OKPKey.import_key({name: sealing[name] for name in ("kty", "crv", "x")})
        except ValueError, KeyError, TypeError, StopIteration, JoseError:
            raise BadKey(f"{path} does not hold Holdfast's public keys: {advice}") from None

    def reload(self) -> HoldfastKeys:
        """Return the keys that the file has now."""
        return HoldfastKeys(self._path)

    def verify(self, headers: Mapping[str, object], body: bytes, queue: str) -> HoldfastKeys:
        """
        Return the keys that verify a message: these or, after a rotation, the file's new ones.

        Raises:
            BadSignature: neither do.
        """
        if self.has_signed(headers, body):
            return self
        if (reloaded := self.reload()).has_signed(headers, body):
            return reloaded
        raise BadSignature(
            f"a message in {queue} is not signed by a key in {self._path}: if Holdfast's keys were rotated,"
            " replace only that file's `keys`, and keep its other fields. If they are current, ask an"
            " operator to send the events again (runbook: Events fail verification after a key rotation)."
            " Never put an old key back"
        )

    def has_signed(self, headers: Mapping[str, object], body: bytes) -> bool:
        """Return whether any of a message's signatures is valid; during a rotation it has two."""
        signed = f"{headers.get('webhook-id')}.{headers.get('webhook-timestamp')}.".encode() + body
        for part in str(headers.get("webhook-signature", "")).split():
            scheme, _, signature = part.partition(",")
            for key in self._verifying if scheme == "v1a" else ():
                with suppress(InvalidSignature, ValueError):
                    key.verify(base64.b64decode(signature), signed)
                    return True
        return False

    def seal(self, plaintext: bytes) -> str:
        """Encrypt to Holdfast's public key as a compact JWE, so that only Holdfast can read it."""
        header = {"alg": "ECDH-ES", "enc": "A256GCM", "kid": self._sealing_id}
        return jwe.encrypt_compact(header, plaintext, self._sealing, algorithms=["ECDH-ES", "A256GCM"])


def check_shop_id(shop: str) -> str:
    if not _SHOP_ID.fullmatch(shop):
        raise ValueError("shop must have 1 to 64 characters from a-z, 0-9 and -")
    return shop


def read_json(path: StrPath, advice: str) -> Any:  # noqa: ANN401 - any JSON value
    """Return a file's JSON, or None if it is not text. A syntax error is a `BadKey` that quotes no secret."""
    try:
        return json.loads(_read(path, advice))
    except json.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        raise BadKey(f"{path} is not valid JSON: {error.msg} ({place}); {advice}") from None
    except ValueError, RecursionError:
        return None


def _read(path: StrPath, advice: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise BadKey(f"cannot read {_describe(path)} ({error.strerror}): {advice}") from None


def _describe(path: StrPath) -> str:
    return _NOT_SHOWN if _may_be_secret(path) else str(path)


def _may_be_secret(path: StrPath) -> bool:
    """Return whether this could be a file's content, given in place of its path."""
    file = Path(path)
    if os.path.lexists(file) or _PATH_WITH_SUFFIX.fullmatch(str(file)):
        return False
    return not (file.parent.name and os.path.lexists(file.parent) and _SHORT_NAME.fullmatch(file.name))
