"""The servers that the caller gives to the tests by URL. A sandbox's servers are never among them."""

import os
from pathlib import Path

import pika
import psycopg
import pytest
from dotenv import dotenv_values

from holdfast.sandbox.env_files import without_generated
from holdfast.sandbox.services import is_private_url
from holdfast.sandbox.variables import BROKER_VARIABLE, DATABASE_VARIABLE
from infra.rabbitmq.connection import BrokerConnection

_URLS = (BROKER_VARIABLE, DATABASE_VARIABLE)


def remove_sandbox_variables(environment, local: Path):
    """Remove what `. .local/env` has set, except the URL of a server that the sandbox was given itself."""
    for name in environment.keys() - without_generated(environment).keys():
        del environment[name]
    for file in local.glob("*env"):
        if file.is_file():
            for name, value in dotenv_values(file, interpolate=False).items():
                if name not in _URLS and environment.get(name) == value:
                    del environment[name]
    for name in _URLS:
        if is_private_url(environment.get(name, ""), local):
            del environment[name]


def is_any_given():
    return any(os.environ.get(name) for name in _URLS)


def database_url():
    """Return the given PostgreSQL's URL, if any; end the run if it does not answer."""
    return _checked(DATABASE_VARIABLE, lambda url: psycopg.connect(url, connect_timeout=10).close())


def broker_url():
    """Return the given RabbitMQ's URL, if any; end the run if it does not answer."""
    return _checked(BROKER_VARIABLE, lambda url: BrokerConnection(pika.URLParameters(url)).close())


def _checked(variable, connect):
    if not (url := os.environ.get(variable)):
        return None
    try:
        connect(url)
    except (psycopg.OperationalError, pika.exceptions.AMQPError, OSError) as error:
        pytest.exit(
            f"the server in {variable} does not answer ({type(error).__name__}). Start it, or unset the"
            " variable to test on a private server."
        )
    return url
