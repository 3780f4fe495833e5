"""`holdfast provider fetch`: download a provider's reports into the bank connector's incoming folder."""

import re
from collections.abc import Callable
from datetime import date
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import typer

from accounting.actions.fields import read_day
from accounting.actions.policy import Resource
from accounting.errors import BadUsage, CommandFailed
from banks.settlements.fetching import FetchFailed, fetching
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption, owner_id
from holdfast.cli.output import print_json, print_line
from holdfast.environment import Environment
from infra import settings
from infra.files import BadText, read_text
lazy from banks.settlements.adyen_api import fetch_batches

_MAX_KEY_BYTES = 4096


class FetchedProvider(StrEnum):
    """The providers whose reports can be fetched."""

    STRIPE = "stripe"
    ADYEN = "adyen"


_URLS = {FetchedProvider.STRIPE: "https://api.stripe.com", FetchedProvider.ADYEN: "https://ca-live.adyen.com"}


@subcommand("provider fetch")
@example("acme-stripe --format stripe --since 2026-11-01 --into in --key-file stripe.key")
def fetch_reports(
    name: Annotated[str, typer.Argument(metavar="NAME", help="The provider's name.", callback=owner_id)],
    *,
    source: Annotated[FetchedProvider, typer.Option("--format", help="The provider's API.")],
    into: Annotated[Path, typer.Option(metavar="FOLDER", help="The bank connector's incoming folder.")],
    key_file: Annotated[Path, typer.Option(metavar="FILE", help="A file with a read-only API key.")],
    since: Annotated[str | None, typer.Option(metavar="DAY", help="Stripe: the first payout's day.")] = None,
    merchant_account: Annotated[str | None, typer.Option(help="Adyen: the merchant account.")] = None,
    first_batch: Annotated[int | None, typer.Option(min=1, help="Adyen: the first batch's number.")] = None,
    url: Annotated[str | None, typer.Option(help="The API's address, if not the live one.")] = None,
    json: JsonOption = False,
) -> None:
    """
    Download new settlement reports for the bank connector. Needs no broker or database.

    Stripe itemises only automatic payouts. Each run starts 30 days before the last success, or at --since if
    you have moved that back.

    Adyen needs a report user's API key, and the settlement details report as CSV for each batch. Give
    --merchant-account and --first-batch instead of --since. A run stops after five missing batches in a row.

    To fetch everything again, delete .fetched/NAME.json in the incoming folder. A report that is fetched
    twice, or also exported by hand, is booked once.
    """
    is_production = Environment(Resource.NOTHING).settings.environment is settings.Environment.PRODUCTION
    address = _check_url(url or _URLS[source])
    if source is FetchedProvider.STRIPE:
        if since is None or merchant_account is not None or first_batch is not None:
            raise BadUsage("--format stripe needs --since, and takes no --merchant-account or --first-batch")
        download = partial(_load_stripe(), since=_read_since(since), is_production=is_production)
    else:
        if since is not None or not merchant_account or first_batch is None:
            raise BadUsage("--format adyen needs --merchant-account and --first-batch, and takes no --since")
        download = partial(fetch_batches, merchant_account=merchant_account, first_batch=first_batch)
    try:
        with fetching(name, into) as fetch:
            download(fetch, key=_read_key(key_file), url=address)
    except (FetchFailed, OSError) as error:
        raise CommandFailed(f"cannot fetch the reports of {name} into {into}: {error}") from None
    if json:
        print_json({"provider": name, "files": fetch.files, "notes": fetch.notes, "problems": fetch.problems})
    else:
        for line in (*(f"wrote {file}" for file in fetch.files), *fetch.notes):
            print_line(line)
    if fetch.problems:
        raise CommandFailed(f"cannot fetch all reports of {name}: {'; '.join(fetch.problems)}")


def _load_stripe() -> Callable[..., None]:
    try:
        from banks.settlements.stripe_api import fetch_payouts  # noqa: PLC0415 - an optional extra
    except ModuleNotFoundError as error:
        raise CommandFailed(f"{error.name} is not installed: install Holdfast's extra `stripe`") from None
    return fetch_payouts


def _read_since(day: str) -> date:
    try:
        return read_day(day)
    except ValueError as error:
        raise BadUsage(f"--since: {error}") from None


def _check_url(url: str) -> str:
    try:
        parts = urlsplit(url)
        is_local = parts.scheme == "http" and parts.hostname in ("127.0.0.1", "::1", "localhost")
        is_valid = parts.port != 0 and bool(parts.hostname) and (parts.scheme == "https" or is_local)
    except ValueError:
        is_valid = False
    if not is_valid:
        raise BadUsage("--url: must be an https:// address, because the key is sent to it")
    return url.rstrip("/")


def _read_key(path: Path) -> str:
    try:
        key = read_text(path, max_bytes=_MAX_KEY_BYTES).strip()
    except OSError as error:
        # The path may be the key itself.
        raise FetchFailed(f"--key-file: cannot read the file: {error.strerror}") from None
    except BadText as error:
        raise FetchFailed(f"--key-file: {error}") from None
    if not re.fullmatch(r"[!-~]+", key):
        raise FetchFailed("--key-file: must contain only the key")
    if key.startswith("sk_"):
        raise FetchFailed("--key-file: a secret key can move money; create a restricted, read-only key")
    return key
