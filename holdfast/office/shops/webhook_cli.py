"""`holdfast shop webhook`: a shop's HTTP endpoint for events."""

import base64
import json as json_text
import secrets
import sys
import time
from dataclasses import replace
from typing import Final, cast
from uuid import UUID

from accounting.actions.fields import InputFile
from accounting.actions.policy import Resource
from accounting.actions.result import Result, Table, moment
from accounting.errors import CommandFailed, unknown
from holdfast.approvals.api import Operator
from holdfast.approvals.describe import describe_pending
from holdfast.cli.command_line import example
from holdfast.cli.declarations import CustomCommand, Group, subcommand
from holdfast.cli.options import JsonOption, ShopArgument
from holdfast.cli.running import print_result, run, submitting
from holdfast.environment import Environment
from holdfast.office.shops.webhook_commands import SendTestWebhook, SetWebhook
from holdfast.office.shops.webhooks import WebhookStatus, find_final_status, find_webhook
from infra.postgres.states import ProposalState
from ledger.ids import ShopId
from workers.shops.store import is_shop
from workers.webhooks.decisions import REQUEST_SECONDS
from workers.webhooks.store import count_processes

SHOP_WEBHOOK_GROUP = Group("shop webhook", "Deliver a shop's events to an HTTP endpoint.")


_SECRET_BYTES: Final = 32
# A test event may have to wait for the requests in flight.
_TEST_SECONDS: Final = 2 * REQUEST_SECONDS + 5
_POLL_SECONDS: Final = 0.1


def generate_secret() -> str:
    """Return a new signing secret in the format of Standard Webhooks."""
    return "whsec_" + base64.b64encode(secrets.token_bytes(_SECRET_BYTES)).decode()


def _read(shop: ShopId) -> WebhookStatus | None:
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        return find_webhook(connection, shop)


def _await_result(me: Operator, outcome: Result | int, *, as_json: bool) -> Result:
    """Return the result of a submitted command, or describe its proposal."""
    if isinstance(outcome, Result):
        return outcome
    found = me.wait(outcome)
    warning = (found.complained or "").removeprefix("warning: ")
    if found.state == ProposalState.PROPOSED:
        lines = list(describe_pending(me.preview(found.proposal_id).proposal))
        summary = {"proposal": found.proposal_id, "state": found.state, "expires_at": found.expires_at}
        return Result({**summary, "message": "\n".join(lines)}, lines, warning=warning)
    if found.exit_code or found.printed is None:
        problem = found.complained or f"proposal {found.proposal_id} is {found.state}"
        raise CommandFailed(problem, exit_code=found.exit_code or 1)
    return Result(
        json_text.loads(found.printed) if as_json else {}, found.printed.splitlines(), warning=warning
    )


def _set(command: SetWebhook, *, operator: str | None, json: bool) -> int:
    """Generate a secret here if one is needed: the output of `approvals` is stored, so it must hold none."""
    needs_secret = command.rotate_secret
    if command.url is not None and command.secret_file is None and not needs_secret:
        current = _read(command.shop)
        needs_secret = current is None or current.discard
    if not needs_secret:
        return run(command, operator=operator, json=json)
    secret = generate_secret()
    command = command.model_copy(
        update={"secret_file": InputFile("(generated)", secret), "rotate_secret": False}
    )
    with submitting(command) as me:
        outcome = me.submit(command, name=operator, as_json=json)
        try:
            result = _await_result(me, outcome, as_json=json)
        except CommandFailed:
            # A request that is still queued may be executed later.
            if isinstance(outcome, int) and me.preview(outcome).proposal["state"] == ProposalState.GIVEN:
                print_result(
                    Result({"proposal": outcome, "secret": secret}, f"secret: {secret}"), as_json=json
                )
            raise
    data = cast("dict[str, object]", result.data)
    lines = [result.text] if isinstance(result.text, str | Table) else list(result.text)
    lines += [f"secret: {secret}", "give this secret to the shop; it is not shown again"]
    # Scripts read a proposal as JSON, whether or not they pass --json.
    as_json = json or ("proposal" in data and not (sys.stdout is not None and sys.stdout.isatty()))
    return print_result(replace(result, data={**data, "secret": secret}, text=lines), as_json=as_json)


def _test(command: SendTestWebhook, *, operator: str | None, json: bool, **_: object) -> int:
    """Wait for the `webhooks` process to send the test event, and print the endpoint's answer."""
    with submitting(command) as me:
        queued = _await_result(me, me.submit(command, name=operator, as_json=True), as_json=True)
    data = cast("dict[str, object]", queued.data)
    deadline = time.monotonic() + _TEST_SECONDS
    status = None
    with Environment(Resource.DATABASE).engine() as engine:
        while status is None:
            time.sleep(_POLL_SECONDS)
            with engine.connect() as connection:
                status = find_final_status(connection, command.shop, UUID(str(data["event_id"])))
                if status is None and (time.monotonic() > deadline or not count_processes(connection)):
                    raise CommandFailed("the test event is queued, but not sent: is `webhooks` running?")
    is_delivered = status.startswith("HTTP 2")
    result = Result(
        {**data, "status": status, "delivered": is_delivered},
        f"the endpoint of shop {command.shop}: {status}",
        failure=None if is_delivered else "the test event was not delivered; only a 2xx status succeeds",
    )
    return print_result(result, as_json=json)


SET = CustomCommand(SetWebhook, runner=_set)
TEST = CustomCommand(SendTestWebhook, runner=_test)


@subcommand("shop webhook show")
@example("acme")
def show_webhook(shop: ShopArgument, *, json: JsonOption = False) -> None:
    """Show a shop's endpoint, its last status and its undelivered events. The secret is never shown."""
    endpoint = _read(shop)
    if endpoint is None:
        raise CommandFailed(f"shop {shop} has no webhook endpoint; add one with `holdfast shop webhook set`")
    if endpoint.discard:
        print_result(Result(endpoint, f"the queue of shop {shop} is kept empty"), as_json=json)
        return
    facts = {
        "url": endpoint.url,
        "types": ", ".join(endpoint.types) or "all",
        "facts only": "yes" if endpoint.facts_only else None,
        "undelivered": endpoint.undelivered,
        "oldest since": moment(endpoint.oldest_queued_at),
        "last status": endpoint.last_status,
        "last attempt": moment(endpoint.last_attempt_at),
        "last delivery": moment(endpoint.last_delivered_at),
        "down, next probe": moment(endpoint.next_probe_at),
        "old secret signs until": moment(endpoint.old_secret_until),
    }
    lines: list[str | Table] = [
        f"{name}: {value}" for name, value in facts.items() if value not in {None, ""}
    ]
    if endpoint.failed:
        columns = ("failed event", "type", "attempts#", "last status", "next attempt (UTC)")
        rows = [
            (
                delivery.event_id,
                delivery.type,
                delivery.attempts,
                delivery.last_status,
                delivery.next_attempt_at,
            )
            for delivery in endpoint.failed
        ]
        lines.append(Table(columns, rows))
    print_result(Result(endpoint, lines), as_json=json)
