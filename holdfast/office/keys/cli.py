"""`holdfast keys`: Holdfast's own key pairs, and the key that encrypts data at rest."""

import typer

from accounting.actions.policy import Resource
from holdfast.cli.command_line import example
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_table
from holdfast.cli.running import add_command
from holdfast.environment import Environment
from holdfast.office.keys.commands import Reencrypt, RotateKeys
from infra.keys.own import find_own_public_keys, list_own_keys

app = typer.Typer(help="Manage Holdfast's own signing and encryption keys.", no_args_is_help=True)
add_command(app, "rotate", RotateKeys)
add_command(app, "reencrypt", Reencrypt)


@app.command("public")
@example("--json")
def public_keys(*, json: JsonOption = False) -> None:
    """Print the public keys with which shops verify events and encrypt passwords."""
    with Environment(Resource.DATABASE).reading() as connection:
        jwk_set = find_own_public_keys(connection)
    if json:
        print_json(jwk_set)
    else:
        print_table(
            ("use", "kid", "curve", "x"),
            [(key["use"], key["kid"], key["crv"], key["x"]) for key in jwk_set["keys"]],
        )


@app.command("list")
def list_keys(*, json: JsonOption = False) -> None:
    """List Holdfast's current and past keys with their expiry. Private keys are never shown."""
    with Environment(Resource.DATABASE).reading() as connection:
        keys = list_own_keys(connection)
    if json:
        print_json(keys)
    else:
        print_table(
            ("use", "kid", "created (UTC)", "valid until (UTC)", "valid"),
            [
                (
                    key["use"],
                    key["kid"],
                    key["created_at"],
                    key["not_after"] or "",
                    "yes" if key["good"] else "no",
                )
                for key in keys
            ],
        )
