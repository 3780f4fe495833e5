"""The parameters with which a session was opened."""

from typing import Any

import psycopg


def parameters_of(connection: psycopg.Connection[Any]) -> dict[str, str]:
    """
    Return the parameters that differ from libpq's defaults, without the password.

    psycopg's `info.get_parameters` and `info.dsn` raise for a user without a home, as under systemd.
    """
    return {
        option.keyword.decode(): option.val.decode(connection.info.encoding)
        for option in connection.pgconn.info
        if option.val is not None and option.val != option.compiled and option.keyword != b"password"
    }
