"""Workers' database rights cover the row kinds and columns that their code writes."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from infra.postgres.least_rights import KINDS
from infra.postgres.roles import rights_of
from infra.postgres.tables import metadata
from infra.rabbitmq.access import WORKER_QUEUES
from infra.rabbitmq.topology import WORK_QUEUES
from ledger.postings import PostingKind
from schemas.inbound import INBOUND

_K = PostingKind
# Posting kinds that only operators book, through `holdfast`.
OPERATOR_POSTING_KINDS = frozenset(
    {_K.PAYOUT_ADVANCED, _K.FEES_PAYOUT_RESERVED, _K.RECOVERED_PAYOUT_RESERVED}
    | {_K.OWN_MONEY_IN, _K.OWN_MONEY_OUT, _K.INCOME_BOOKED, _K.COST_BOOKED, _K.COST_REVERSED}
    | {_K.DIFFERENCE_RETURNED, _K.DIFFERENCE_BORNE, _K.DIFFERENCE_COST}
    | {_K.REPAYMENT_RECEIVED, _K.REPAYMENT_REVERSED, _K.REPAYMENT_NETTED}
    | {_K.CARRY_OVER_RECEIVED, _K.CARRIED_OVER}
    | {_K.DEPOSIT_RECEIVED, _K.DEPOSIT_RETURNED, _K.CARD_REFUND_REIMBURSED, _K.CARD_REFUND_CANCELLED}
)


def test_every_posting_kind_and_event_type_is_granted_to_a_role() -> None:
    _, events_by_role = KINDS["inbox"]
    assert {kind for kinds in events_by_role.values() for kind in kinds} == set(INBOUND)
    for process, kinds in events_by_role.items():
        queues = WORKER_QUEUES[process.replace("_", "-")][0]
        assert set(kinds) == {type_ for queue in queues for type_ in WORK_QUEUES[queue]}
    _, postings_by_role = KINDS["postings"]
    assert {kind for kinds in postings_by_role.values() for kind in kinds} | OPERATOR_POSTING_KINDS == set(
        PostingKind
    )


# Per role: the module that its process starts from, and its own package.
_CODE = {
    "payment": ("workers.payment.orders.handlers", "workers.payment.orders"),
    "bank_events": ("workers.payment.statement_entries.handlers", "workers.payment.statement_entries"),
    "escrow": ("workers.escrow.worker", "workers.escrow"),
    "payout": ("workers.payout.worker", "workers.payout"),
    "relay": ("workers.relay.worker", "workers.relay"),
}
_CHECKOUT = Path(__file__).parents[3]
_UPDATE = re.compile(r"UPDATE (\w+)(?: AS \w+)?\s+SET\s(.*?)(?:\sFROM\s|\sWHERE\s|$)", re.DOTALL)
_CORE_UPDATE = re.compile(r"\bupdate\((\w+)\).*?\.values\((.*)")


@cache
def _names(module: str) -> dict[str, ast.stmt | str]:
    """A module's definitions, and the dotted names of what it imports."""
    path = _CHECKOUT / f"{module.replace('.', '/')}.py"
    names: dict[str, ast.stmt | str] = {}
    for node in ast.parse(path.read_text()).body if path.exists() else ():
        if isinstance(node, ast.ImportFrom):
            names |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
        else:
            target = getattr(node, "target", None) or getattr(node, "targets", [None])[0]
            names[getattr(node, "name", None) or getattr(target, "id", f"line {node.lineno}")] = node
    return names


@cache
def _reached(process: str) -> list[ast.stmt]:
    """The definitions that a process can reach in its own package and in stores; operators run the rest."""
    start, package = _CODE[process]
    left = [f"{start}.{name}" for name in _names(start)]
    found = {}
    while left:
        dotted = left.pop()
        module, _, name = dotted.rpartition(".")
        if dotted in found or not (module.startswith(package) or module.endswith("store")):
            continue
        names = _names(module)
        found[dotted] = node = names.get(name)
        if isinstance(node, str):
            left.append(node)
        elif node is not None:
            for child in ast.walk(node):
                if isinstance(child, ast.Name):
                    left.append(f"{module}.{child.id}")
                elif isinstance(child, ast.Attribute) and isinstance(child.value, ast.Name):
                    imported = names.get(child.value.id)
                    left += [f"{imported}.{child.attr}"] if isinstance(imported, str) else []
    return [node for node in found.values() if isinstance(node, ast.stmt)]


def _updates(definition: ast.stmt) -> Iterator[tuple[str, str]]:
    """The table and the assignments of each UPDATE, in SQL or in SQLAlchemy Core."""
    for node in ast.walk(definition):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield from _UPDATE.findall(node.value)
        elif isinstance(node, ast.JoinedStr):
            parts = (part.value if isinstance(part, ast.Constant) else "{}" for part in node.values)
            yield from _UPDATE.findall("".join(map(str, parts)))
    yield from _CORE_UPDATE.findall(ast.unparse(definition))


def test_workers_role_may_write_every_posting_kind_in_its_code() -> None:
    """A missing grant would show only in installations where each process has its own database login."""
    _, postings_by_role = KINDS["postings"]
    for process, allowed in postings_by_role.items():
        code = "\n".join(map(ast.unparse, _reached(process)))
        named = {PostingKind[name] for name in re.findall(r"PostingKind\.([A-Z_]+)", code)}
        assert bool(named) == bool(allowed), process
        assert named - OPERATOR_POSTING_KINDS <= set(allowed), process


def test_workers_role_may_update_every_column_that_its_code_updates() -> None:
    written = {
        (process, table, column)
        for process in _CODE
        for definition in _reached(process)
        for table, changes in _updates(definition)
        if table in metadata.tables
        for column in re.findall(r"(?:^|,)\s*(\w+)\s*=", changes)
        if column in metadata.tables[table].columns
    }
    refused = set()
    for process, table, column in written:
        allowed = rights_of(process).get(table, {}).get("u", ())
        if allowed is not None and column not in allowed:
            refused.add((process, table, column))
    assert len(written) > 50
    assert refused == set()
