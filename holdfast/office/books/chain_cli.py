"""`holdfast chain`: list the hash chain's signed heads, and verify it against external copies."""

import json as json_format
import sys
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import IO, Annotated, Final

import typer
from sqlalchemy import Engine

from accounting.actions.policy import Resource
from accounting.actions.result import Table
from accounting.errors import FAILED, BadUsage
from accounting.journal.chain import HEADS_AT_ONCE, find_links, find_signed_heads
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import Printed, print_json, print_line
from holdfast.environment import Environment
from holdfast.rendering import as_table_text
from infra.crypto.chain_heads import BadHeadFile, Head, SignedHead, is_signed_by, read_lines, write_line
from infra.documents import as_json_text, json_chunks
from infra.files import BadText, read_text, stream_lines
from infra.keys.own import find_all_public_signing_keys

CHAIN_GROUP = Group("chain", "Detect tampering with the ledger's history, using a signed hash chain.")

_PROBLEMS_IN_MEMORY_BYTES: Final = 16 << 20


@subcommand("chain heads")
def show_heads(*, json: JsonOption = False) -> None:
    """
    List the signed hashes of the ledger's history, which later prove that it was not altered.

    Store them outside the database, one JSON element per line, as input for `chain verify --against`.
    """
    with Environment(Resource.DATABASE).engine() as engine:
        for part in (_as_json if json else _as_table)(_read_pages(engine)):
            Printed().write(part)


def _read_pages(engine: Engine) -> Iterator[list[SignedHead]]:
    """Yield all heads in at least one page. No transaction stays open while the output's reader waits."""
    above = 0
    while True:
        with engine.connect() as connection:
            heads = find_signed_heads(connection, above=above)
        yield heads
        if len(heads) < HEADS_AT_ONCE:
            return
        above = heads[-1].head.link_id


def _as_json(pages: Iterable[list[SignedHead]]) -> Iterator[str]:
    separator = "["
    for heads in filter(None, pages):
        listed = as_json_text([json_format.loads(write_line(signed)) for signed in heads])
        yield separator + listed.removeprefix("[").removesuffix("\n]\n")
        separator = ","
    yield "[]\n" if separator == "[" else "\n]\n"


def _as_table(pages: Iterable[list[SignedHead]]) -> Iterator[str]:
    for number, heads in enumerate(pages):
        rows = [
            (
                str(signed.head.link_id),
                f"{signed.head.total_postings:,}",
                signed.head.hash.hex(),
                f"{signed.signed_at:%Y-%m-%d %H:%M:%S}",
                signed.kid,
            )
            for signed in heads
        ]
        table = Table(("link#", "postings#", "hash", "signed (UTC)", "kid"), rows)
        text = as_table_text(table, fit=sys.stdout).removesuffix("\n")
        # A table begins with an empty line, its column names and a rule.
        yield text.split("\n", 3)[-1] if number else text
    yield "\n"


@subcommand("chain verify")
@example("--against heads.jsonl")
def verify(
    *,
    against: Annotated[
        Path,
        typer.Option(
            "--against",
            help=("A file of signed hashes, as from `chain heads`, one per line, or - for stdin."),
        ),
    ],
    keys: Annotated[
        Path | None,
        typer.Option(
            "--keys",
            help=(
                "Use this JWK Set, saved from `holdfast keys public --json`, instead of the database's keys."
            ),
        ),
    ] = None,
    json: JsonOption = False,
) -> None:
    """Check that the ledger's history is unaltered, using signed hashes that you stored; exits 1 if not."""
    pages = _read_heads(against)
    first = next(pages, None)
    if first is None:
        raise BadUsage(f"--against {against}: the file contains no head, so there is nothing to verify")
    # After a rewrite, every later head is a problem.
    with SpooledTemporaryFile(_PROBLEMS_IN_MEMORY_BYTES, "w+") as kept:
        count = _compare(chain([first], pages), keys, kept)
        ok = not kept.tell()
        kept.seek(0)
        problems = map(json_format.loads, kept)
        if json and ok:
            print_json({"ok": True, "heads": count, "problems": []})
        elif json:
            for part in json_chunks({"ok": False, "heads": count}, {"problems": problems}):
                Printed().write(part)
        elif ok:
            print_line(f"the database has all {count} signed heads; now run `holdfast audit`")
        else:
            for problem in problems:
                print_line(f"link {problem['link']}: {problem['problem']}")
    if not ok:
        raise typer.Exit(FAILED)


def _compare(pages: Iterable[list[SignedHead]], keys: Path | None, problems: IO[str]) -> int:
    """Write a line of JSON for each head that the database lacks; return the number of heads."""
    count = last_good = 0
    with Environment(Resource.DATABASE).engine() as engine:
        with engine.connect() as connection:
            public = find_all_public_signing_keys(connection) if keys is None else read_keys(keys)
        for heads in pages:
            with engine.connect() as connection:
                links = find_links(connection, [signed.head.link_id for signed in heads])
            count += len(heads)
            for signed in sorted(heads, key=lambda signed: signed.head.link_id):
                link_id = signed.head.link_id
                # Several relays' files may have been joined, so the links can start again.
                after = last_good if last_good <= link_id else 0
                if problem := _problem(signed, links.get(link_id), public, after):
                    problems.write(json_format.dumps({"link": link_id, "problem": problem}) + "\n")
                else:
                    last_good = link_id
    return count


def _problem(
    signed: SignedHead, link: Head | None, public: dict[str, dict[str, str]], last_good: int
) -> str | None:
    if not is_signed_by(signed, public):
        return f"is not signed by key {signed.kid}"
    if link is None:
        return f"is missing, with everything after link {last_good}"
    if link != signed.head:
        return (
            f"was signed at {signed.signed_at.isoformat()} with hash {signed.head.hash.hex()}, but now has"
            f" {link.hash.hex()}: the ledger was rewritten after link {last_good}"
        )
    return None


def _read_heads(path: Path) -> Iterator[list[SignedHead]]:
    try:
        heads = read_lines(stream_lines(None if str(path) == "-" else path))
        while page := list(islice(heads, HEADS_AT_ONCE)):
            yield page
    except (OSError, BadText, BadHeadFile) as error:
        raise BadUsage(f"--against {path}: {error}") from None


def read_keys(path: Path) -> dict[str, dict[str, str]]:
    """Read the signing keys of an externally kept JWK Set."""
    try:
        listed = json_format.loads(read_text(path))["keys"]
        return {key["kid"]: key for key in listed if key["use"] == "sig"}
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise BadUsage(f"--keys {path}: not a JWK Set ({type(error).__name__})") from None
