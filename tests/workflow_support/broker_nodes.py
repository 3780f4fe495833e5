"""What tests do to a private RabbitMQ node: manage vhosts, inspect queues, cut it off from its cluster."""

import json
import re
import subprocess

from holdfast.sandbox.ports import remembered_ports
from holdfast.sandbox.programs import find_broker
from holdfast.sandbox.rabbitmq import DEFAULT_VHOST, USER, PrivateRabbitMQ

# HOLDFAST_BROKER_REQUEUE_SECONDS for the timeouts with which `RabbitMQCluster` starts its nodes.
CLUSTER_REQUEUE_SECONDS = 25

_VHOST_NAME = re.compile(r"[A-Za-z0-9._-]{1,200}")
_WRONG_COOKIE = "partitioned"


def add_vhost(node: PrivateRabbitMQ, name: str) -> None:
    """Create a vhost in which our user may do everything."""
    vhost = _erlang_binary(name)
    user = _erlang_binary(USER)
    everything = '<<".*">>'
    node._evaluate(
        f"rabbit_vhost:add({vhost}, {user}), rabbit_auth_backend_internal:set_permissions("
        f"{user}, {vhost}, {everything}, {everything}, {everything}, {user}), ok."
    )


def delete_vhost(node: PrivateRabbitMQ, name: str) -> None:
    """Delete a vhost with all its queues and messages."""
    node._evaluate(f"rabbit_vhost:delete({_erlang_binary(name)}, {_erlang_binary(USER)}), ok.")


def count_expired_messages(node: PrivateRabbitMQ) -> dict[str, int]:
    """
    Count the messages that have expired in each delay queue but have not left it, as the runbook does.

    The management API has no counts here, because the nodes collect no metrics.
    """
    command = [find_broker().folder / "rabbitmqctl", "--vhost", DEFAULT_VHOST, "--formatter", "json"]
    listed = subprocess.check_output(
        [*command, "list_queues", "name", "messages", "messages_ready"],
        env=node._environment(remembered_ports(node._ports)),
        cwd=node.folder,
        timeout=120,
    )
    return {
        queue["name"]: queue["messages"] - queue["messages_ready"]
        for queue in json.loads(listed)
        if queue["name"].startswith("delay.")
    }


def partition(node: PrivateRabbitMQ) -> None:
    """
    Cut the node off from the other members in both directions; clients can still reach it.

    Setting a wrong Erlang cookie for each other member closes the existing connections and prevents new ones
    from either side.
    """
    node._evaluate(
        f"[begin erlang:set_cookie(N, {_WRONG_COOKIE}), erlang:disconnect_node(N) end"
        f" || N <- [{_other_members(node)}]], ok."
    )


def heal(node: PrivateRabbitMQ) -> None:
    """Undo `partition`: reconnect the node to the other cluster members."""
    node._evaluate(
        "[begin erlang:set_cookie(N, erlang:get_cookie()), net_kernel:connect_node(N) end"
        f" || N <- [{_other_members(node)}]], ok."
    )


def _other_members(node: PrivateRabbitMQ) -> str:
    everybody = node.member.everybody if node.member else ()
    return ", ".join(f"'{name}'" for name in everybody if name != node.name)


def _erlang_binary(text: str) -> str:
    if not _VHOST_NAME.fullmatch(text):
        raise ValueError(f"not a name for a vhost: {text!r}")
    return f'<<"{text}">>'
