"""What an operator command declares about its form in the console; its options are the fields."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field


@dataclass(frozen=True)
class Form:
    """A command's form. Without `text`, the command's help explains it."""

    title: str
    text: str = ""
    _: KW_ONLY
    # The last part of its URL; by default the command's name, with hyphens.
    name: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    # Options that the form does not offer.
    omit: tuple[str, ...] = ()
    # Options that cannot be edited if the link gives them, besides the ids of the record.
    fixed: tuple[str, ...] = ()
    # Options of which the command takes one. If the link gives one, the form omits the others.
    either: tuple[str, ...] = ()
