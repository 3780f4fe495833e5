"""An inbound event type is declared on its model. These tests list what else a new type must be added to."""

import json
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import ClassVar

import pytest

from schemas.disputes import DisputeOpened
from schemas.event_data import EventData
from schemas.examples import EXAMPLES
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.inbound import INBOUND, by_type
from schemas.json_schemas import RULES_IN_WORDS, SEALED
from schemas.outgoing import OUTGOING
from tests.unit.schemas.field_kinds import TABLE
from tests.unit.schemas.schema_examples import VALID_DATA

CHECKOUT = Path(__file__).parents[3]
# By queue: the packages or files that must name each of its models.
_HANDLERS = {
    "payment.intake": ["workers/payment/orders/handlers.py"],
    "payment.bank": ["workers/payment/*/handlers.py"],
    "escrow.dispute": ["workers/escrow/disputes/handlers.py", "workers/escrow/disputes/working_set.py"],
    "payout.withdrawal": ["workers/payout/withdrawals/handlers.py"],
    "payout.seller": ["workers/payout/sellers/handlers.py"],
    "query.question": ["workers/query/service/answers.py"],
}
# The types that their queue's handler passes on to another subject.
_PASSED_ON = {
    "credit.requested": ["workers/escrow/intake.py", "workers/escrow/credits/handlers.py"],
    "loss.assigned": ["workers/escrow/intake.py", "workers/escrow/card_orders/assignments.py"],
    "loss.withdrawn": ["workers/escrow/intake.py", "workers/escrow/card_orders/assignments.py"],
    "notice.reported": ["workers/escrow/intake.py", "workers/escrow/notices/handlers.py"],
}
_FIELDS = {
    Blocks.ORDER: {"order_id"},
    Blocks.CARD_ORDER: {"provider", "provider_reference"},
    Blocks.POSTPONED_ORDER: {"order_id"},
    Blocks.POSTPONEMENT: {"order_id"},
    Blocks.PAYMENT: {"order_id", "bank_reference"},
    Blocks.DISPUTE: {"dispute_id"},
    Blocks.SELLER: {"seller_id"},
    Blocks.LINK: {"seller_id"},
    Blocks.REFUNDED_SELLERS: {"refunds"},
    Blocks.ORDER_SELLERS: {"order_id"},
    Blocks.CREDITED_ORDERS: {"bank_reference"},
    Blocks.DEBITED_ORDERS: {"bank_reference", "kind", "takes_back"},
    Blocks.REPORTED_ORDERS: {"provider", "lines"},
}
# Lists a dummy in INBOUND before anything derives from it, and prints what was derived.
_WITH_A_DUMMY = """
import json
from tests.unit.schemas.test_event_declarations import Dummy, INBOUND
INBOUND[Dummy.TYPE] = Dummy
from infra.postgres.least_rights import KINDS
from infra.rabbitmq import access, topology
from workers.escrow.holds.handlers import _BEFORE_RELEASES
from workers.ordering.subjects import find_subjects
from workers.recovery.replay.windows import _KINDS
from tests.workflow_support.events import an_event
bindings = topology.topology(1).bindings
users = [access.shop_user("a", [scope]) for scope in ("orders", "sellers")]
print(json.dumps({
    "bound to": sorted(one.destination for one in bindings if one.routing_key == Dummy.TYPE),
    "shops' keys": [user.routing_keys["holdfast.inbound"] for user in users],
    "written by": [role for role, types in KINDS["inbox"][1].items() if Dummy.TYPE in types],
    "releases await": _BEFORE_RELEASES,
    "blocks": find_subjects(None, an_event("/shops/a", Dummy.TYPE, {"order_id": "o"})),
    "replay": _KINDS[Dummy.TYPE].name,
}))
"""


class Dummy(EventData):
    TYPE: ClassVar[str] = "order.recalled"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "order_id"
    REJECTED: ClassVar[str | None] = "order.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.intake",
        answers=("recall.accepted",),
        reduces=(Asset.HOLD,),
        blocks=(Blocks.ORDER,),
        keys=(),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    order_id: str


def _mentions(pattern, word):
    return any(re.search(rf"\b{re.escape(word)}\b", path.read_text()) for path in CHECKOUT.glob(pattern))


def _answers_in_the_contract(type_):
    table = (CHECKOUT / "docs/reference/contract.md").read_text().split("\n## Events\n")[1].split("\n## ")[0]
    rows = [row.split("|") for row in table.splitlines() if row.startswith("| `")]
    return {name for row in rows if f"`{type_}`" in row[1] for name in re.findall(r"`(\S+)`", row[2])}


def find_missing_places(model):
    """Return what is left to do for an event type."""
    type_ = model.TYPE
    handling = model.HANDLING
    answers = {*handling.answers, model.REJECTED} - {None}
    is_in_contract = model.SCOPE is not None and handling.replay is not None
    done = {
        "schemas/inbound.py: list it in INBOUND": INBOUND.get(type_) is model,
        "schemas/outgoing.py: add its answers": answers <= OUTGOING.keys(),
        "schemas/examples.py: add an example": type_ in EXAMPLES,
        "schemas/json_schemas.py: add it to RULES_IN_WORDS": type_ in RULES_IN_WORDS,
        "schemas/json_schemas.py: add it to SEALED": ("sealed" in model.model_fields) == (type_ in SEALED),
        "its model: add the fields that `blocks` names": all(
            _FIELDS[subject] <= model.model_fields.keys() for subject in handling.blocks
        ),
        "its model: add the fields that `keys` names": all(
            set(key) <= model.model_fields.keys() for key in handling.keys
        ),
        **{
            f"{place}: handle it": _mentions(place, model.__name__)
            for place in _PASSED_ON.get(type_, _HANDLERS[handling.queue])
        },
        "docs/reference/contract.md: list its answers": not is_in_contract
        or _answers_in_the_contract(type_) == answers,
        "tests/unit/schemas/schema_examples.py: add it to VALID_DATA": type_ in VALID_DATA,
        "tests/unit/schemas/field_kinds.py: add its fields to TABLE": type_ in TABLE,
        "run `make contract`": (CHECKOUT / f"docs/schemas/{type_}.json").exists(),
    }
    return [place for place, is_done in done.items() if not is_done]


def _declared_models(base=EventData):
    for model in base.__subclasses__():
        if model.__module__.startswith("schemas.") and "TYPE" in vars(model):
            yield model
        yield from _declared_models(model)


@pytest.mark.parametrize("model", list(_declared_models()), ids=lambda model: model.TYPE)
def test_inbound_event_type_is_present_in_every_required_file(model):
    assert find_missing_places(model) == []


def test_completeness_check_lists_every_file_that_lacks_a_new_event_type():
    assert find_missing_places(Dummy) == [
        "schemas/inbound.py: list it in INBOUND",
        "schemas/outgoing.py: add its answers",
        "schemas/examples.py: add an example",
        "schemas/json_schemas.py: add it to RULES_IN_WORDS",
        "workers/payment/orders/handlers.py: handle it",
        "docs/reference/contract.md: list its answers",
        "tests/unit/schemas/schema_examples.py: add it to VALID_DATA",
        "tests/unit/schemas/field_kinds.py: add its fields to TABLE",
        "run `make contract`",
    ]


@pytest.mark.system
def test_new_event_type_gets_routing_permissions_ordering_and_replay_from_its_declaration():
    ran = subprocess.run(
        [sys.executable, "-c", _WITH_A_DUMMY], cwd=CHECKOUT, capture_output=True, text=True, check=True
    )
    derived = json.loads(ran.stdout)
    assert [bool(re.match(key, Dummy.TYPE)) for key in derived.pop("shops' keys")] == [True, False]
    assert derived == {
        "bound to": ["inbound.kept.86400s.4294967296", "payment.intake"],
        "written by": ["payment"],
        "releases await": ["escrow.dispute", "payment.bank", "payment.intake"],
        "blocks": ["order/a/o"],
        "replay": "DISPUTE_OR_REFUND",
    }


def test_event_subclass_that_does_not_declare_its_own_handling_raises_type_error():
    class Escalated(DisputeOpened):
        TYPE: ClassVar[str] = "dispute.escalated"

    with pytest.raises(TypeError, match="Escalated does not declare HANDLING"):
        by_type(Escalated)


@pytest.mark.parametrize("change", [{"blocks": ()}, {"replay": None}, {"replay": ReplayKind.INFLOW}])
def test_balance_reducing_event_must_declare_what_it_blocks_and_its_replay_order(change):
    with pytest.raises(ValueError, match="an event that reduces something must"):
        replace(Dummy.HANDLING, **change)
