"""Translates pika's errors into one-line messages with a next step."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pika.exceptions

from accounting.errors import CommandFailed, one_line
from infra.rabbitmq.amqp import ACCESS_REFUSED, CONNECTION_ERRORS, NOT_FOUND
from infra.rabbitmq.pika_internals import ConnectorTimeout
from infra.settings import Settings

# The C library's messages for permanent and temporary DNS failures.
_NO_SUCH_HOST: Final = ("Name or service not known", "No address associated", "name resolution")
# A connection limit of a virtual host, user or node has the same reply code as a missing virtual host.
_LIMIT_REACHED = re.compile(r"\blimit\b.*\breached\b", re.DOTALL)
_REPLY_TEXT = re.compile(r"""\(\d{3}\) (['"])(.*)\1""", re.DOTALL)


@contextmanager
def broker_failures(settings: Settings) -> Iterator[None]:
    """
    Translate broker errors into `CommandFailed`.

    Raises:
        CommandFailed: the broker is unavailable, lacks the topology, or refuses.
    """
    try:
        yield
    except CONNECTION_ERRORS as error:
        raise CommandFailed(describe_broker_error(error, settings)) from error


def describe_broker_error(error: BaseException, settings: Settings) -> str:
    """Describe a broker error and its remedy in one line, without the password."""
    return ": ".join(diagnose_broker_error(error, settings))


def diagnose_broker_error(error: BaseException, settings: Settings) -> tuple[str, str]:
    """Return the problem, quoting the broker's reply if there is one, and the remedy."""
    at = f"the broker at {settings.broker_place}"
    if _hangs(error):
        return f"{at} accepts connections and does not answer", (
            "check its machine for suspension, swapping or a hung disk; restart the broker if this persists"
        )
    refused = _refusal_of_broker(error)
    if refused is not None:
        what, remedy = refused
        return f"{at} {what}", remedy
    cause = _amqp_cause(error)
    if any(words in cause for words in _NO_SUCH_HOST):
        return (
            f"{at} has a host name that cannot be resolved ({cause})",
            "check the host in HOLDFAST_BROKER_URL",
        )
    return f"{at} can't be reached ({cause})", "start it, or check HOLDFAST_BROKER_URL"


def _refusal_of_broker(error: BaseException) -> tuple[str, str] | None:
    said = _broker_reply(error)
    reason = f" ({said})" if said else ""
    match error:
        case pika.exceptions.ChannelClosedByBroker() if error.reply_code == NOT_FOUND:
            return (
                (f"has a queue that is down ({error.reply_text})", "see that node's log")
                if "is down or inaccessible" in error.reply_text
                else ("lacks Holdfast's topology", "run `holdfast topology apply`")
            )
        case pika.exceptions.ChannelClosedByBroker():
            return f"refuses: {error.reply_text}", (
                "use an authorised user in HOLDFAST_BROKER_URL, or restore this user's permissions"
                if error.reply_code == ACCESS_REFUSED
                else "`holdfast topology verify` lists the differences"
            )
        case _ if _LIMIT_REACHED.search(said):
            return f"accepts no more connections{reason}", "close unused connections, or raise the limit"
        case pika.exceptions.ProbableAuthenticationError() | pika.exceptions.AuthenticationError():
            return "refuses the user or password of HOLDFAST_BROKER_URL", "correct them"
        case pika.exceptions.ProbableAccessDeniedError():
            return f"has no such virtual host for this user{reason}", "check HOLDFAST_BROKER_URL"
    return None


def _broker_reply(error: BaseException) -> str:
    """Find the broker's own reason for closing the connection, inside pika's wrappers."""
    if isinstance(error, pika.exceptions.ConnectionClosed):
        return str(error.reply_text)
    for inner in error.args:
        if isinstance(inner, BaseException):
            return _broker_reply(inner)
        # For a refused login or virtual host, pika keeps only the repr of its own exception.
        if isinstance(inner, str) and (found := _REPLY_TEXT.search(inner)):
            return found[2]
    return ""


def _hangs(error: BaseException) -> bool:
    """Whether the connection was established and the broker then did not respond."""
    # pika aborts the opening of a connection whose handshake times out.
    silences = (ConnectorTimeout, pika.exceptions.ConnectionOpenAborted, pika.exceptions.AMQPHeartbeatTimeout)
    if isinstance(error, silences):
        return True
    return any(isinstance(inner, BaseException) and _hangs(inner) for inner in error.args)


def _amqp_cause(error: BaseException) -> str:
    """Return the socket's error message: pika wraps it several times in less informative errors."""
    if isinstance(error, pika.exceptions.AMQPConnectionError) and error.args:
        inner = error.args[0]
        # A failed attempt to connect lists each address's error, which wraps the socket's.
        last = getattr(inner, "exceptions", [inner])[-1]
        cause = getattr(last, "exception", last)
        if isinstance(cause, BaseException):
            return _amqp_cause(cause)
    return one_line(error)
