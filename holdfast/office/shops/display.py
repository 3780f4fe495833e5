"""How the console shows shops."""

from typing import Final

from holdfast.console.display import Display, Subject
from holdfast.console.formats import link_to

DISPLAY: Final = Display(
    paths={"shop": ("/shop", "")},
    subjects=[
        Subject(
            rank=90,
            named_by=("shop",),
            fixed=("shop", "key_id", "reference"),
            page=lambda values: link_to("shop", None, values["shop"]),
            if_empty="All shops",
        )
    ],
)
