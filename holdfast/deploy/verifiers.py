"""SCRAM-SHA-256 verifiers (RFC 5803): what PostgreSQL stores instead of a password."""

import base64
import hashlib
import hmac
import re
import secrets

from accounting.errors import BadUsage

MIN_PASSWORD_CHARACTERS = 16
# PostgreSQL's default.
_ITERATIONS = 4096
# PostgreSQL would take anything that it cannot parse as a verifier for the password itself.
_VERIFIER = re.compile(
    r"SCRAM-SHA-256\$[1-9][0-9]{3,7}:(?:[A-Za-z0-9+/]{4}){2,}(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?"
    r"\$[A-Za-z0-9+/]{43}=:[A-Za-z0-9+/]{43}="
)


def check_password(password: str) -> str:
    """
    Return a password that is fit for a database login.

    Raises:
        BadUsage: the password is short, or not ASCII; clients normalise other text in different ways.
    """
    if len(password) < MIN_PASSWORD_CHARACTERS or not (password.isascii() and password.isprintable()):
        raise BadUsage(f"a password must be {MIN_PASSWORD_CHARACTERS} or more printable ASCII characters")
    return password


def make_verifier(password: str) -> str:
    """Return a salted verifier of a password; raises as `check_password`."""
    check_password(password)
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, _ITERATIONS)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    encoded = [base64.b64encode(part).decode() for part in (salt, stored_key, server_key)]
    return f"SCRAM-SHA-256${_ITERATIONS}:{encoded[0]}${encoded[1]}:{encoded[2]}"


def is_verifier(text: str) -> bool:
    return _VERIFIER.fullmatch(text) is not None
