"""A structured postal address, with the fields and lengths of ISO 20022's PostalAddress24."""

from typing import Annotated

from annotated_types import Len
from pydantic import AfterValidator, Field
from pydantic_core import PydanticCustomError

from schemas.countries import COUNTRIES
from schemas.event_data import Strict
from schemas.fields import OneLine
from schemas.unicode_text import is_nameable


def _printable(text: str) -> str:
    if not is_nameable(text):
        raise PydanticCustomError(
            "address", "Input should have letters or digits, and no emoji or invisible characters"
        )
    return text


def _known_country(code: str) -> str:
    if code not in COUNTRIES:
        raise PydanticCustomError("country", "Input should be an ISO 3166-1 country code")
    return code


Country = Annotated[str, Field(strict=True, pattern=r"^[A-Z]{2}$"), AfterValidator(_known_country)]


_Max16Text = Annotated[OneLine, Len(1, 16), AfterValidator(_printable)]
_Max35Text = Annotated[OneLine, Len(1, 35), AfterValidator(_printable)]
_Max70Text = Annotated[OneLine, Len(1, 70), AfterValidator(_printable)]


class PostalAddress(Strict):
    """Banks require the town and the country; the rest is optional."""

    street: Annotated[_Max70Text | None, Field(repr=False)] = None
    """The street's name."""
    building_number: Annotated[_Max16Text | None, Field(repr=False)] = None
    """The building's number."""
    postal_code: Annotated[_Max16Text | None, Field(repr=False)] = None
    """The postal code."""
    town: Annotated[_Max35Text, Field(repr=False)]
    """The town or city."""
    region: Annotated[_Max35Text | None, Field(repr=False)] = None
    """The state, province or county."""
    country: Country
    """The ISO 3166-1 code of the holder's country."""
