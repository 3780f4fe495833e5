"""Command-line parsing and help formatting that all commands share."""

import re
from collections.abc import Callable
from copy import copy
from enum import EnumType
from typing import Any, Final, TypeGuard

import typer
from typer.core import TyperCommand, TyperGroup, TyperOption

from accounting.amounts import BareDecimal
from schemas.currencies import CURRENCY_DIGITS
lazy from holdfast.cli.help_panels import print_panels

# A command that takes one of these as an argument also accepts it as an option.
_ALSO_OPTIONS: Final = ("shop", "seller")
_BY_OPTION: Final = "holdfast.by_option"


def example[Function: Callable[..., object]](arguments: str) -> Callable[[Function], Function]:
    """Give a command's function the arguments of the example that ends its `--help`."""

    def attach(function: Function) -> Function:
        vars(function)["example"] = arguments
        return function

    return attach


class HoldfastCommand(TyperCommand):
    """A command that accepts `--shop` and `--seller`, explains ambiguous amounts, and shows an example."""

    @property
    def example(self) -> str:
        return getattr(self.callback, "example", "")

    def make_parser(self, ctx: Any) -> Any:  # noqa: ANN401 - typer does not publish the types
        """Read `--shop` and `--seller` where the command has arguments of that name."""
        parser = super().make_parser(ctx)
        given_as_options = ctx.meta.get(_BY_OPTION, frozenset())
        parameters: list[Any] = self.params
        for parameter in parameters:
            if parameter.param_type_name == "argument" and parameter.name in given_as_options:
                parser._args = [argument for argument in parser._args if argument.dest != parameter.name]  # noqa: SLF001
                parser.add_option(parameter, [f"--{parameter.name}"], parameter.name)
        return parser

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:  # noqa: ANN401 - as above
        """
        Parse the command line.

        Raises:
            typer.BadParameter: it is invalid; for an ambiguous amount, the message shows the correct forms.
        """
        # Parsing consumes the list.
        line = tuple(args)
        ctx.meta[_BY_OPTION] = frozenset(
            name
            for name in _ALSO_OPTIONS
            if any(word == f"--{name}" or word.startswith(f"--{name}=") for word in line)
        )
        try:
            return super().parse_args(ctx, args)
        except typer.BadParameter as error:
            if isinstance(bare := error.__cause__, BareDecimal):
                endings = (word[-3:] for word in line)
                currency = next((ending for ending in endings if ending in CURRENCY_DIGITS), "EUR")
                error.message = str(BareDecimal(bare.whole, bare.fraction, currency))
            elif not error.message and _is_choice(error.param):
                # It is missing, and the names of its choices do not tell which one fits.
                error.message = (error.param.help or "").removesuffix(".")
            raise

    def format_help(self, ctx: Any, formatter: Any) -> None:  # noqa: ANN401 - as above
        """Print the help, followed by an example."""
        shown = _for_help(self, ctx)
        usage = shown.get_usage(ctx)
        parameters = [parameter for parameter in shown.get_params(ctx) if not parameter.hidden]
        # Typer prints only the usage and the description.
        shown.get_usage = lambda _ctx: usage
        shown.get_params = lambda _ctx: []
        TyperCommand.format_help(shown, ctx, formatter)
        line = f"holdfast {ctx.command_path.partition(' ')[2]} {self.example}".rstrip()
        is_complete = self.example or not any(parameter.required for parameter in self.params)
        print_panels(parameters, ctx, example=line if is_complete else "")


class HoldfastGroup(TyperGroup):
    """A command group whose help is formatted like a `HoldfastCommand`'s."""

    def format_help(self, ctx: Any, formatter: Any) -> None:  # noqa: ANN401 - as above
        TyperGroup.format_help(_for_help(self, ctx), ctx, formatter)


def _is_choice(parameter: Any) -> TypeGuard[TyperOption]:  # noqa: ANN401 - as above
    return isinstance(parameter, TyperOption) and isinstance(parameter.type_descriptor.annotation, EnumType)


def _for_help(command: Any, ctx: Any) -> Any:  # noqa: ANN401 - as above
    """Return a copy of a command to print help from, without `<bool>` after flags."""
    parameters = [copy(parameter) for parameter in command.get_params(ctx)]
    for parameter in parameters:
        if getattr(parameter, "is_flag", False):
            parameter.display_type_rich = lambda **_: None
    shown = copy(command)
    # Typer would keep a docstring's line breaks, and wrap each line again.
    shown.help = command.help and re.sub(r"(?<=\S)\n(?=\S)(?!- )", " ", command.help)
    shown.get_params = lambda _ctx: parameters
    return shown
