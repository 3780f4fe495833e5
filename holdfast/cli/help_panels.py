"""A command's arguments and options in two columns; typer's six leave no room for names or text at 80."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from rich.padding import Padding
from rich.panel import Panel
from rich.table import Table
from rich.text import Text
from typer import rich_utils

# A value's placeholder wraps below its option beyond this width; only a longer name widens the column.
_NAME_COLUMNS: Final = 26
_LONG_LIST: Final = 10
_COMMON: Final = frozenset({"--why", "--operator", "--second-operator", "--json", "--help"})
_COMMON_TITLE: Final = "Common options"


def print_panels(parameters: Sequence[Any], ctx: Any, *, example: str) -> None:  # noqa: ANN401 - typer does not publish the types
    console = rich_utils._get_rich_console()  # noqa: SLF001
    for title, members in _group(parameters):
        labels = [_label(parameter, ctx) for parameter in members]
        longest_word = max(len(word) for label in labels for word in label.plain.split())
        longest_label = max(map(len, labels))
        wanted_width = min(_NAME_COLUMNS, longest_label)
        table = Table.grid(padding=(0, 2), expand=True)
        table.add_column(width=max(longest_word, wanted_width), overflow="fold")
        table.add_column(ratio=1, overflow="fold")
        for label, parameter in zip(labels, members, strict=True):
            parts: Any = rich_utils._get_parameter_help(param=parameter, ctx=ctx, markup_mode="rich")  # noqa: SLF001
            table.add_row(label, Text(" ").join(parts.renderables))
        console.print(
            Panel(table, title=title, title_align="left", border_style=rich_utils.STYLE_OPTIONS_PANEL_BORDER)
        )
    if example:
        console.print(Padding(rich_utils.highlighter(f"Example: {example}"), 1))


def _group(parameters: Sequence[Any]) -> Iterator[tuple[str, list[Any]]]:
    """Yield each panel's title and members; a long list ends with the options that most commands have."""
    panels: dict[str, list[Any]] = {"Arguments": [], "Options": []}
    for parameter in parameters:
        if parameter.param_type_name == "argument":
            title = "Arguments"
        elif len(parameters) > _LONG_LIST and _COMMON.intersection(parameter.opts):
            title = _COMMON_TITLE
        else:
            title = "Options"
        panels.setdefault(parameter.rich_help_panel or title, []).append(parameter)
    for title in sorted(panels, key=lambda title: title == _COMMON_TITLE):
        if panels[title]:
            yield title, panels[title]


def _label(parameter: Any, ctx: Any) -> Text:  # noqa: ANN401 - as above
    is_argument = parameter.param_type_name == "argument"
    names = [parameter.display_name_raw] if is_argument else [*parameter.opts, *parameter.secondary_opts]
    value = parameter.display_type_rich(ctx=ctx) or ""
    if len(value) > _NAME_COLUMNS:
        value = value.replace("|", "| ")
    if limits := ", ".join(parameter._get_constraint_help()):  # noqa: SLF001
        value = f"<{limits.replace('<=x<=', '..').replace('x>=', 'from ')}>"
    return Text.assemble(
        (", ".join(names), rich_utils.STYLE_OPTION), (f" {value}".rstrip(), rich_utils.STYLE_TYPES)
    )
