"""`holdfast keys`: Holdfast's own key pairs, and the key that encrypts data at rest."""

from accounting.actions.policy import Resource
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from infra.keys.own import find_own_public_keys, list_own_keys

KEYS_GROUP = Group("keys", "Manage Holdfast's own signing and encryption keys.")


@subcommand("keys public")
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


@subcommand("keys list")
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
