"""How the console shows quarantined messages."""

from typing import Final

from holdfast.console.display import Display, Subject
from holdfast.console.formats import url

DISPLAY: Final = Display(
    subjects=[
        Subject(
            rank=10,
            named_by=("id",),
            fixed=("id",),
            page=lambda values: url("/quarantine/message", id=values["id"]),
        )
    ]
)
