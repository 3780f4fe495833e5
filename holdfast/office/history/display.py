"""The explanations that the console's templates use."""

from typing import Final

from holdfast.console.display import Display
from holdfast.office.history.places import explain_place
from holdfast.office.history.reasons import explain

DISPLAY: Final = Display(filters=[explain, explain_place])
