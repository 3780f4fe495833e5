"""How the console shows the bank's files."""

from typing import Final

from holdfast.console.display import Display, Subject
from holdfast.console.formats import link_to

DISPLAY: Final = Display(
    paths={"file": ("/bank/file", "")},
    subjects=[
        Subject(
            rank=30,
            named_by=("file",),
            fixed=("file",),
            page=lambda values: link_to("file", None, values["file"]),
        )
    ],
)
