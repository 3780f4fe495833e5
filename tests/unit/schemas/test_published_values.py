"""A published schema lists every value that the code can send; otherwise the event cannot be built."""

from typing import get_args

import pytest

from ledger.movements import MovementKind
from ledger.states import HoldState, TransferState, Verification, WithdrawalState
from ledger.waiting import OrderState, Why, WithdrawalFacts, judge_withdrawal
from schemas.outgoing import OUTGOING, FreezeReason, SellerChange
from workers.escrow.clawbacks.booking import _REPORTED_CAUSES
from workers.escrow.interruptions.decisions import Cause

_NEUTRAL = {MovementKind.REFUNDED, MovementKind.CHARGED_BACK, MovementKind.CORRECTED}
_OF_FEES = {MovementKind.RELEASED, MovementKind.CLAIMED, MovementKind.CLAIM_REVERSED}
_WITHDRAWAL_STATES = {
    judge_withdrawal(WithdrawalFacts(state, None, transfer, is_stopped=False))
    for state in WithdrawalState
    for transfer in (None, *TransferState)
}
# Where the values of each field with a closed list come from.
SOURCES = {
    ("order.status_reported", "state"): OrderState,
    ("order.status_reported", "why"): Why,
    ("order.status_reported", "holds.state"): HoldState,
    ("order.status_reported", "holds.why"): Why,
    ("order.status_reported", "holds.delayed_by"): get_args(Cause),
    ("withdrawal.status_reported", "state"): _WITHDRAWAL_STATES,
    ("statement.reported", "movements.kind"): {*MovementKind} - _NEUTRAL,
    ("statement.reported", "neutral_movements.kind"): _NEUTRAL | _OF_FEES,
    ("balance.reported", "balances.verification"): Verification,
    ("seller.accepted", "change"): get_args(SellerChange),
    ("dispute.accepted", "change"): ("opened", "resolved"),
    ("loss.accepted", "change"): ("assigned", "withdrawn"),
    ("seller.debited", "cause"): _REPORTED_CAUSES.values(),
    ("seller.frozen", "reason"): FreezeReason,
    ("seller.unfrozen", "reason"): FreezeReason,
}


def closed_lists(schema, definitions, path=()):
    """Yield the path and values of each field in a JSON schema that allows only listed values."""
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    if "enum" in schema or "const" in schema:
        yield ".".join(path), set(schema.get("enum") or [schema["const"]])
    for name, field in schema.get("properties", {}).items():
        yield from closed_lists(field, definitions, (*path, name))
    for inner in (*schema.get("anyOf", ()), *filter(None, [schema.get("items")])):
        yield from closed_lists(inner, definitions, path)


SCHEMAS = {type_: model.model_json_schema() for type_, model in OUTGOING.items()}
PUBLISHED = {
    (type_, path): values
    for type_, schema in SCHEMAS.items()
    for path, values in closed_lists(schema, schema.get("$defs", {}))
}


def test_every_published_enum_field_is_paired_with_its_values_in_the_code():
    assert PUBLISHED.keys() == SOURCES.keys()


@pytest.mark.parametrize("field", SOURCES, ids=" ".join)
def test_published_enum_lists_exactly_the_values_that_the_code_can_send(field):
    assert PUBLISHED[field] == set(SOURCES[field])
