"""`holdfast shop api-key`: keys for the HTTP API."""

import base64
from json import loads

from accounting.actions.result import Result
from accounting.errors import BadUsage
from holdfast.approvals.api import Operator
from holdfast.cli.declarations import CustomCommand, Group
from holdfast.cli.output import print_error, print_json, print_line
from holdfast.cli.running import run, submitting
from holdfast.office.shops.keys.commands import AddShopApiKey
from holdfast.rendering import render
from infra.crypto.bearer_keys import generate_bearer_key
from infra.postgres.states import ProposalState
from infra.settings import Environment

SHOP_API_KEY_GROUP = Group("shop api-key", "A shop's keys for the HTTP API.")


def _add(command: AddShopApiKey, *, operator: str | None, json: bool) -> int:
    """Register the given public key, or a generated one; its private half never leaves this process."""
    if command.ed25519 is not None:
        return run(command, operator=operator, json=json)
    key = generate_bearer_key(command.shop)
    command = command.model_copy(update={"ed25519": base64.b64encode(key.public).decode()})
    with submitting(command) as me:
        if me.settings.environment is Environment.PRODUCTION or me.is_production:
            raise BadUsage(
                "in production no operator may hold a shop's key: have the shop run `python -m"
                f" holdfast_client keygen --bearer {command.shop}`, and give its public half with --ed25519"
            )
        added = _submit(me, command, operator)
    if isinstance(added, int):
        return added
    if json:
        print_json({**added, "api_key": key.reveal()})
    else:
        print_line(key.reveal())
    state = f"has the id {added['key_id']}" if "key_id" in added else f"awaits proposal {added['proposal']}"
    print_error(f"the API key {state}; store it now, because Holdfast keeps only its public half")
    return 0


def _submit(me: Operator, command: AddShopApiKey, operator: str | None) -> dict[str, object] | int:
    """Return the command's JSON output or its open proposal; after a refusal, the exit code."""
    outcome = me.submit(command, name=operator, as_json=True)
    if isinstance(outcome, Result):
        return dict(loads(render(outcome, as_json=True)))
    found = me.wait(outcome)
    if found.state == ProposalState.PROPOSED:
        return {"proposal": found.proposal_id, "state": found.state, "expires_at": found.expires_at}
    if found.exit_code or found.printed is None:
        print_error(found.complained or f"proposal {found.proposal_id} is {found.state}")
        return found.exit_code or 1
    return dict(loads(found.printed))


ADD = CustomCommand(AddShopApiKey, runner=_add)
