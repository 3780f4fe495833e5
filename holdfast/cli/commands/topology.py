"""`holdfast topology`: the broker's exchanges, queues and bindings."""

from dataclasses import asdict

import typer

from accounting.actions.policy import Resource
from accounting.errors import FAILED, BadUsage, CommandFailed
from holdfast.broker_failures import broker_failures
from holdfast.cli.broker_passwords import DEFAULT_VHOST, PasswordsOption, VhostOption, read_passwords
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_error, print_json, print_line, print_table
from holdfast.doctor.broker import registered_shops, stored_day_length
from holdfast.environment import Environment
from infra.rabbitmq import access
from infra.rabbitmq.declaring import apply, check_version, restore_shop_queues
from infra.rabbitmq.kept_inbound import kept_inbound
from infra.rabbitmq.management import ManagementApi, ManagementUnavailable
from infra.rabbitmq.pruning import prune
from infra.rabbitmq.topology import Drift, topology
from infra.rabbitmq.verification import verify_broker

TOPOLOGY_GROUP = Group("topology", "Create and verify RabbitMQ's exchanges, queues and bindings.")

_AS_NEEDED = "the broker's topology is up to date"


@subcommand("topology apply")
def apply_topology(*, json: JsonOption = False) -> None:
    """Declare all missing exchanges, queues and bindings, including shops' event queues."""
    environment = Environment(Resource.BROKER)
    day_seconds = environment.settings.protection_day_seconds
    kept = kept_inbound(environment.settings)
    streams = environment.settings.broker_streams
    with broker_failures(environment.settings):
        for finding in check_version(environment.broker_url):
            raise CommandFailed(f"RabbitMQ {finding.detail}")
        new = apply(environment.broker_url, day_seconds, kept, streams=streams)
        shop_ids = registered_shops()
        restored = restore_shop_queues(environment.broker_url, shop_ids) if shop_ids else []
    wanted = topology(day_seconds, kept, streams=streams)
    counts = {
        "exchanges": len(wanted.exchanges),
        "queues": len(wanted.queues),
        "bindings": len(wanted.bindings),
    }
    if json:
        print_json(counts | {"new_exchanges": new, "new_shop_queues": None if shop_ids is None else restored})
        return
    print_line(", ".join(f"{count} {what}" for what, count in counts.items()) + " are in place")
    if restored:
        print_line(f"restored: {', '.join(restored)}")
    if shop_ids is None:
        print_line(
            "shops' event queues were not checked: the shops cannot be read from HOLDFAST_DATABASE_URL"
        )
    if 0 < len(new) < len(wanted.exchanges):
        print_line(
            f"new: {', '.join(new)}. RabbitMQ deletes topic permissions together with their"
            " exchange: import the users' permissions again, or they can publish any routing key"
            " there"
        )


@subcommand("topology prune")
def prune_topology(*, json: JsonOption = False) -> None:
    """Delete the empty timer queues left over from a different HOLDFAST_PROTECTION_DAY_SECONDS."""
    environment = Environment(Resource.BROKER)
    if environment.management_url is None:
        raise BadUsage("set HOLDFAST_BROKER_MANAGEMENT_URL: only the management API can list queues")
    day_seconds = environment.settings.protection_day_seconds
    if (stored := stored_day_length()) not in {None, day_seconds}:
        raise BadUsage(
            f"this would delete the timer queues in use: the database has a day of {stored} seconds, but"
            f" HOLDFAST_PROTECTION_DAY_SECONDS is {day_seconds}; set it to {stored}"
        )
    wanted = topology(day_seconds, kept_inbound(environment.settings))
    with broker_failures(environment.settings):
        try:
            with ManagementApi(environment.management_url, environment.broker_url) as api:
                held = api.read()
        except ManagementUnavailable as error:
            raise CommandFailed(str(error)) from error
        pruned = prune(environment.broker_url, held, wanted)
    if json:
        print_json(asdict(pruned))
        return
    print_line(f"deleted: {', '.join(pruned.deleted)}" if pruned.deleted else "there is nothing to delete")
    if pruned.waiting:
        print_line(
            f"messages still wait in {', '.join(pruned.waiting)}: run the command again when they are gone"
        )


@subcommand("topology definitions")
@example("--vhost holdfast --passwords-file passwords.txt")
def print_definitions(
    *,
    vhost: VhostOption = DEFAULT_VHOST,
    passwords_file: PasswordsOption = None,
    json: JsonOption = True,  # noqa: ARG001 - the output is always JSON
) -> None:
    """
    Print RabbitMQ definitions to import: virtual host, users, permissions, exchanges and queues.

    Users without a password cannot log in, and importing definitions without passwords removes existing ones.
    Needs no broker.
    """
    environment = Environment(Resource.NOTHING)
    users = {user.name for user in access.installation_users(environment.settings.database_schema)}
    passwords = read_passwords(passwords_file, users)
    if passwords_file is not None and (missing := sorted(users - passwords.keys())):
        print_error(
            f"warning: no password for {', '.join(missing)}: they cannot log in, and importing this removes"
            " the passwords they have"
        )
    print_json(
        access.installation_definitions(
            environment.settings.protection_day_seconds,
            vhost,
            passwords,
            kept_inbound(environment.settings),
            environment.settings.database_schema,
            streams=environment.settings.broker_streams,
        )
    )


@subcommand("topology verify")
def verify_topology(*, json: JsonOption = False) -> None:
    """
    Check that RabbitMQ has the exchanges and queues that this version needs; exits 1 if not. Read-only.

    Over AMQP it checks exchanges, queues, RabbitMQ's version, streams and the message size limit. The size
    check leaves an error in the broker's log. With a `monitoring` user in HOLDFAST_BROKER_MANAGEMENT_URL it
    also checks bindings, replicas, policies and objects that are not Holdfast's. With an `administrator` it
    also checks feature flags and users' permissions. Shovels are not checked.

    It reports these policy settings wherever they take effect, because they can drop or divert messages:
    delivery-limit, message-ttl, expires, max-age, max-length*, dead-letter-*, alternate-exchange,
    federation-upstream*, and an overflow other than reject-publish. A queue's own argument overrides a
    policy, with two exceptions: for limits the lower value applies, and for overflow the policy's.

    It also reports what lets a release overtake a dispute: delayed-retry-*, and a
    consumer-disconnected-timeout or net_ticktime that is too long for HOLDFAST_BROKER_REQUEUE_SECONDS.
    """
    environment = Environment(Resource.BROKER)
    day_seconds = environment.settings.protection_day_seconds
    with broker_failures(environment.settings):
        try:
            verdict = verify_broker(
                environment.broker_url,
                environment.management_url,
                day_seconds,
                kept=kept_inbound(environment.settings),
                streams=environment.settings.broker_streams,
                requeue_seconds=environment.settings.broker_requeue_seconds,
            )
        except ManagementUnavailable as error:
            raise CommandFailed(str(error)) from error
    if json:
        print_json(
            {
                "ok": verdict.ok,
                "findings": [asdict(finding) for finding in verdict.findings],
                "not_checked": list(verdict.not_checked),
            }
        )
    elif verdict.ok:
        print_line("the checked parts of the topology are up to date" if verdict.not_checked else _AS_NEEDED)
    else:
        print_table(
            ("what", "name", "detail"),
            [(found.drift, found.name, found.detail) for found in verdict.findings],
        )
        if any(found.drift is not Drift.DIFFERENT_RIGHTS for found in verdict.findings):
            print_line(
                "`holdfast topology apply` declares what is missing; first drain and delete each"
                " `different_queue` or `different_exchange`"
            )
    if not json:
        for message in verdict.not_checked:
            print_line(f"not checked: {message}")
    if not verdict.ok:
        raise typer.Exit(FAILED)
