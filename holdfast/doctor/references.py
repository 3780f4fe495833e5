"""Check for shops whose payment references are too long for a British buyer's transfer."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from holdfast.doctor.diagnosis import Diagnosis, engine_of, settings_of
from holdfast.doctor.shops import name_some
from holdfast.monitoring.references import ShopReferences, find_shops_taking
from ledger.references import derive_reference

_MAX_CHARACTERS: Final = 18


def check_references() -> Iterator[Diagnosis]:
    """Report the shops that take pounds with references that Faster Payments cuts, if there are any."""
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return
    try:
        with engine_of(settings) as engine, engine.connect() as connection:
            shops = find_shops_taking(connection, "GBP")
    except SQLAlchemyError:
        # The database check reports this.
        return
    if too_long := [*filter(None, map(_describe_too_long, shops))]:
        yield Diagnosis(
            "references",
            True,
            f"a transfer in pounds carries {_MAX_CHARACTERS} characters of a reference, and a cut one funds"
            f" no order: {name_some(too_long)}",
            f"have these shops send their own `bank_reference` of at most {_MAX_CHARACTERS} characters with"
            " each order in GBP (docs/operate/banks.md#references-for-pounds)",
        )


def _describe_too_long(shop: ShopReferences) -> str | None:
    # All references that are derived from one prefix have the same length.
    derived = (derive_reference(prefix, shop.shop_id, "") for prefix in shop.prefixes)
    length = len(shop.latest or next(filter(None, derived), ""))
    verb = "last used" if shop.latest else "would derive"
    return f"{shop.shop_id} {verb} {length}" if length > _MAX_CHARACTERS else None
