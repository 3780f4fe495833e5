"""Keeps a secret that was typed in the wrong place out of the error about it, and so out of logs."""

import re
from collections.abc import Sequence
from typing import Final

_HIDDEN: Final = "[hidden]"
_SECRET: Final = re.compile(
    r"""
    (?:whsec_|[sr]k_(?:live|test)_|SCRAM-SHA-256\$)\S{8,}
    | hf_[a-z0-9-]+_[\w+/-]{43}=?
    | (?<![\w+/-])(?!--)[\w+/-]{43,}={1,2}(?![\w/])  # a key in base64
    | (?<=PRIVATE\ KEY-----)[^-]+
    """,
    re.VERBOSE | re.ASCII,
)
_URL_PASSWORD: Final = re.compile(r"://[^\s:/@]*:(\S+)@")
# A password has no form by which to recognize it.
_EXTRA_ARGUMENTS: Final = re.compile(r"(unexpected extra argument\S*) \(.*\)(?= \(see )")


def redact(message: str, arguments: Sequence[str]) -> str:
    """Return an error message without the keys and passwords that a command's arguments contain."""
    for argument in arguments:
        for password in _URL_PASSWORD.findall(argument):
            message = _replace(message, f":{password}@", f":{_HIDDEN}@")
        for secret in " ".join(_SECRET.findall(argument)).split():
            message = _replace(message, secret, _HIDDEN)
    return _EXTRA_ARGUMENTS.sub(r"\1; put a value with spaces in quotes", message)


def _replace(message: str, secret: str, replacement: str) -> str:
    # A value that was taken for a path has lost its repeated and final slashes.
    return re.sub(
        "/+".join(map(re.escape, re.split("/+", secret.rstrip("/") or secret))), replacement, message
    )
