"""Reads RabbitMQ users' passwords, from a file or standard input only."""

from collections.abc import Collection
from typing import Annotated

import typer

from accounting.errors import BadUsage
from holdfast.cli.options import read_text_file

MIN_PASSWORD_CHARACTERS = 16
DEFAULT_VHOST = "holdfast"

VhostOption = Annotated[str, typer.Option("--vhost", help="The RabbitMQ virtual host.")]

PasswordsOption = Annotated[
    str | None,
    typer.Option(
        "--passwords-file",
        metavar="FILE",
        help=("A file with one `user:password` per line, or - for stdin. Only hashes are printed."),
    ),
]
PasswordFileOption = Annotated[
    str | None,
    typer.Option(
        "--password-file",
        metavar="FILE",
        help=(
            "A file with the user's password, or - for stdin. Only its hash is printed. Omit it to change"
            " only the permissions of an existing user."
        ),
    ),
]


def read_passwords(path: str | None, users: Collection[str]) -> dict[str, str]:
    """
    Read passwords by user.

    Raises:
        BadUsage: the file is unreadable, a line is malformed, a user is unknown, or a password is too short.
            The message never contains a password.
    """
    if path is None:
        return {}
    passwords: dict[str, str] = {}
    for number, line in enumerate(read_text_file(path, "--passwords-file").splitlines(), start=1):
        if not line.strip():
            continue
        user, separator, password = line.partition(":")
        if not separator or user not in users or user in passwords:
            raise BadUsage(
                f"line {number} must be user:password, with each user once and one of"
                f" {', '.join(sorted(users))}"
            )
        passwords[user] = _checked(password.strip(), f"the password of {user}")
    return passwords


def read_password(path: str) -> str:
    """
    Read one password, the file's only line.

    Raises:
        BadUsage: an unreadable file, or a short password.
    """
    return _checked(read_text_file(path, "--password-file").strip(), "the password")


def _checked(password: str, what: str) -> str:
    if len(password) < MIN_PASSWORD_CHARACTERS or not password.isprintable():
        raise BadUsage(f"{what} must be one line of {MIN_PASSWORD_CHARACTERS} characters or more")
    return password
