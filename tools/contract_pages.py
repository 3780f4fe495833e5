"""`python -m tools.contract_pages`: generate the schemas, examples, events, reasons and routes in docs/."""

import inspect
from collections.abc import Iterator, Sequence
from pathlib import Path

from holdfast.cli.contract_files import contract_files
from holdfast.gateway import buyer_links
from holdfast.gateway.reads import READS
from holdfast.gateway.routes import (
    BUYER_LINK_PATH,
    EVENTS_PATH,
    KEYS_PATH,
    LINKS_PATH,
    OPENAPI_PATH,
    POSTED,
    QUERIED,
)
from schemas.event_data import SHOP_SCOPES, EventData
from schemas.reasons import Reason
from schemas.seller_link_requested import SellerLinkRequested
from tools.enum_docstrings import describe_members
from tools.generated_table import table, with_generated

DOCS = Path(__file__).parents[1] / "docs"
REFERENCE = "reference/"


def with_reasons(page: str) -> str:
    """Return the page with a row for each `Reason`, from the two paragraphs below that member."""
    texts = describe_members(inspect.getsource(Reason))
    rows = []
    for reason in sorted(Reason):
        meaning, _, action = texts[reason.name].partition("\n\n")
        if not action.strip():
            raise ValueError(f"Reason.{reason.name} must say what it means, and what the shop should do")
        rows.append((f"`{reason}`", meaning, action))
    return with_generated(page, "reasons", table(("reason", "meaning", "what the shop should do"), rows))


def with_routes(page: str) -> str:
    """Return the page with a row for each route of the HTTP API."""
    return with_generated(page, "routes", table(("route", "scope", "returns"), _routes()))


def _routes() -> Iterator[tuple[str, str, str]]:
    for path, model in POSTED.items():
        yield f"[`POST {path}`]({_link(model.TYPE)})", _scopes(model.shop_scopes()), _answers(model)
    link_scopes = _scopes(SellerLinkRequested.shop_scopes())
    yield f"`POST {LINKS_PATH}`", link_scopes, "A [link](#seller-links) to the seller page."
    buyer_link = "A [link](../shops/buyer-page.md) to the buyer's page."
    yield f"`GET {BUYER_LINK_PATH}`", _scopes((buyer_links.SCOPE,)), buyer_link
    signed = "The answers to [events that you sign](#sign-your-own-events)."
    yield f"`POST {EVENTS_PATH}`", "the event's, on the signing key", signed
    for path, query in QUERIED.items():
        yield f"[`GET {path}`]({_link(query.TYPE)})", _scopes(query.shop_scopes()), _answers(query)
    for path, route in READS.items():
        summary = (inspect.getdoc(route.response) or "").partition(".")[0]
        seller_filter = " `seller_id` selects one seller's." if route.listing else ""
        yield f"`GET {path}`", _scopes(route.scopes), f"{summary}.{seller_filter}"
    yield f"`GET {EVENTS_PATH}`", _scopes(SHOP_SCOPES), "[The feed](#the-feed) of the shop's events."
    yield f"`GET {KEYS_PATH}`", "needs no key", "Holdfast's public keys, as a JWK Set."
    yield f"`GET {OPENAPI_PATH}`", "needs no key", "The OpenAPI document."


def _link(type_: str) -> str:
    return f"events.md#{type_.replace('.', '')}"


def _scopes(scopes: Sequence[str]) -> str:
    return " or ".join(f"`{scope}`" for scope in scopes)


def _answers(model: type[EventData]) -> str:
    return " or ".join(f"[`{type_}`]({_link(type_)})" for type_ in model.HANDLING.answers)


PAGES = {DOCS / "reference/reasons.md": with_reasons, DOCS / "reference/http.md": with_routes}

if __name__ == "__main__":
    files = contract_files(REFERENCE)
    for old in (*DOCS.glob("schemas/*.json"), *DOCS.glob("examples/*.json")):
        old.unlink()
    for name, text in files.items():
        (DOCS / name).write_text(text)
    for file, generate in PAGES.items():
        file.write_text(generate(file.read_text()))
