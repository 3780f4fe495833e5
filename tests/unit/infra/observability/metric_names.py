"""List the metrics that the code registers and those that an expression reads."""

import re

from prometheus_client import REGISTRY

from tools.metrics_page import registered_metrics

# All that we read of RabbitMQ's plugin rabbitmq_prometheus, by the names that 3.10 and 4.x give it.
RABBITMQ_METRICS = frozenset(
    {
        "rabbitmq_alarms_free_disk_space_watermark",
        "rabbitmq_alarms_memory_used_watermark",
        "rabbitmq_detailed_queue_consumers",
        "rabbitmq_detailed_queue_messages",
        "rabbitmq_detailed_queue_messages_ready",
        "rabbitmq_detailed_queue_messages_unacked",
        "rabbitmq_disk_space_available_bytes",
        "rabbitmq_disk_space_available_limit_bytes",
        "rabbitmq_global_messages_received_total",
        "rabbitmq_global_messages_redelivered_total",
        "rabbitmq_process_resident_memory_bytes",
        "rabbitmq_resident_memory_limit_bytes",
    }
)
# Of Prometheus itself and of its Python client.
OTHER_METRICS = frozenset(
    {"up", "process_start_time_seconds", "process_resident_memory_bytes", "process_cpu_seconds_total"}
)

# PromQL keywords that are not followed by a parenthesis.
_KEYWORDS = frozenset({"and", "bool", "offset", "on", "or", "unless"})


def names_in(expression: str) -> set[str]:
    """
    Return the metrics that a PromQL expression reads.

    Text in braces, brackets and quotes is ignored, and so are label lists such as `by (queue)`.
    """
    bare = re.sub(r'"[^"]*"', "", expression)
    bare = re.sub(r"\{[^}]*\}|\[[^\]]*\]", "", bare)
    bare = re.sub(r"\b(by|without|on|ignoring|group_left|group_right)\s*\([^)]*\)", "", bare)
    return set(re.findall(r"\b[a-z_][a-z0-9_]*\b(?!\s*\()", bare)) - _KEYWORDS


def labels_in(expression: str) -> set[str]:
    """Return the labels that an expression selects or groups by."""
    groups = re.findall(r"\b(?:by|without|on|ignoring)\s*\(([^)]*)\)", expression)
    grouped = {label.strip() for group in groups for label in group.split(",")}
    selected = {
        label
        for braces in re.findall(r"\{([^}]*)\}", expression)
        for label in re.findall(r"([a-z_]+)\s*[=!]", re.sub(r'"[^"]*"', "", braces))
    }
    return (grouped | selected) - {""}


def selectors_in(expression: str) -> list[tuple[str, str]]:
    """Return each use of a metric: its name, and the matchers in its braces."""
    return re.findall(rf"\b({'|'.join(names_in(expression))})\b(?:\{{([^}}]*)\}})?", expression)


def known_series() -> set[str]:
    """Return every name that an expression may read."""
    ours = {series for metric in registered_metrics().values() for series in metric.series}
    return ours | RABBITMQ_METRICS | OTHER_METRICS


def registered_in_process() -> set[str]:
    """Return the Holdfast metrics in this process's registry, whichever module registered them."""
    return {family.name for family in REGISTRY.collect() if family.name.startswith("holdfast_")}
