"""
Log context: the ids of a batch's messages and orders, bound once per batch and added to every log line.

A large batch logs its first few ids and a count; a single id is logged under the singular field name.
"""

from collections.abc import Sequence

from infra.messaging.commands import InternalCommand
from infra.messaging.ingress import InboundEvent

NAMED_AT_MOST = 8
_SUBJECTS = ("order_id", "withdrawal_id", "dispute_id", "refund_id")

Ids = dict[str, object]


def event_ids(events: Sequence[InboundEvent]) -> Ids:
    """Return the log fields for a batch's messages and their subjects."""
    first = events[:NAMED_AT_MOST]
    ids: Ids = {} if len(events) == 1 else {"messages": len(events)}
    _bind(ids, "event_id", [event.envelope.id for event in first])
    _bind(ids, "shop", sorted({event.sender_id for event in first}))
    for name in _SUBJECTS:
        subject_ids = []
        for event in first:
            subject_id = getattr(event.data, name, None)
            if subject_id is not None:
                subject_ids.append(subject_id)
        _bind(ids, name, subject_ids)
    return ids


def command_ids(commands: Sequence[InternalCommand]) -> Ids:
    """Return the log fields for the rows that commands of one type refer to."""
    ids: Ids = {"command": commands[0].NAME}
    if len(commands) > 1:
        ids["messages"] = len(commands)
    for name in type(commands[0]).model_fields:
        shown_ids: list[str] = []
        rows = 0
        for command in commands:
            value = getattr(command, name)
            if isinstance(value, tuple):
                rows += len(value)
                shown_ids += map(str, value[: NAMED_AT_MOST - len(shown_ids)])
        if rows > len(shown_ids):
            ids["rows"] = rows
        _bind(ids, name.removesuffix("s"), shown_ids)
    return ids


def _bind(ids: Ids, name: str, values: Sequence[object]) -> None:
    if len(values) == 1:
        ids[name] = values[0]
    elif values:
        ids[f"{name}s"] = list(values)
