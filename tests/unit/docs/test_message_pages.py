"""The pages about messages name all queues, commands, events and reasons that exist, and no others."""

import re
from pathlib import Path

import pytest

from infra.rabbitmq.topology import WORK_QUEUES
from schemas.inbound import INBOUND
from schemas.outgoing import OUTGOING
from schemas.reasons import QuarantineReason, Reason
from tools.runbook_page import anchor_of

CHECKOUT = Path(__file__).parents[3]
DOCS = CHECKOUT / "docs"
PAGES = sorted([*CHECKOUT.glob("*.md"), *DOCS.rglob("*.md")])
# Names in the runbook that belong to PostgreSQL or RabbitMQ.
_NAMES_OF_SERVERS = {"vm_memory_high_watermark", "pg_signal_backend"}


def section(page: str, heading: str, level: str = "##") -> str:
    text = (DOCS / page).read_text()
    return text.split(f"\n{level} {heading}\n", 1)[1].split(f"\n{level} ", 1)[0]


def cells(text: str, column: int) -> list[list[str]]:
    """Return the words in backticks of one column, row by row."""
    rows = re.findall(r"^\|(.+)\|$", text, flags=re.MULTILINE)[2:]
    return [re.findall(r"`([^`]+)`", row.split("|")[column]) for row in rows]


def test_event_reference_names_the_queue_of_every_inbound_event() -> None:
    inbound = section("reference/events.md", "Inbound events")
    listed = dict(re.findall(r"^### (\S+)\n\n.* Queue: `(\S+)`", inbound, flags=re.MULTILINE))
    assert listed == {type_: queue for queue, types in WORK_QUEUES.items() for type_ in types}
    assert listed.keys() == INBOUND.keys()


def test_contract_page_lists_every_request_type_and_only_existing_answer_types() -> None:
    table = section("reference/contract.md", "Events")
    requests, answers = ({name for row in cells(table, column) for name in row} for column in (0, 1))
    elsewhere = {*WORK_QUEUES["payment.bank"], *WORK_QUEUES["query.question"]}
    assert requests == INBOUND.keys() - elsewhere
    assert answers <= OUTGOING.keys()


def test_event_reference_gives_nested_fields_with_their_limits() -> None:
    inbound = section("reference/events.md", "Inbound events")
    assert {
        ("`protection_days`?", "integer, 3 to 7"),
        ("`splits`", "array, 1 to 64 items"),
        ("`splits[].fee`?", "integer, 0 to 10^15"),
        ("`opening`", "integer, -10^18 to 10^18"),
        ("`destination.iban` (for `iban`)", "string, up to 50 characters"),
        ("`destination.address.town`", "string, 1 to 35 characters"),
    } <= set(re.findall(r"^\| (.+?) \| (.+?) \|", inbound, flags=re.MULTILINE))


def test_event_reference_names_every_field_and_explains_each_shared_one() -> None:
    explained = {name for [name] in cells(section("reference/events.md", "Shared fields"), 0)}
    for type_, model in (INBOUND | OUTGOING).items():
        text = section("reference/events.md", type_, "###")
        shared = re.findall(r"`(\S+)`", " ".join(re.findall(r"^Shared fields: .+", text, flags=re.MULTILINE)))
        own = re.findall(r"^\| `(\S+)`", text, flags=re.MULTILINE)
        fields = {field.alias or name for name, field in model.model_fields.items()}
        assert fields <= {*shared, *own}, type_
        assert {path.rpartition(".")[2] for path in shared} <= explained, type_


def test_contract_explains_every_rejection_reason() -> None:
    table = (DOCS / "reference/reasons.md").read_text().split("<!-- reasons: end")[0]
    assert cells(table, 0) == [[reason.value] for reason in sorted(Reason)]


def test_runbook_explains_every_reason_for_quarantine() -> None:
    explained = {
        name for row in cells(section("runbook.md", "Quarantine is growing", "###"), 0) for name in row
    }
    assert explained == {reason.value for reason in QuarantineReason} | {Reason.CONFLICTING_DUPLICATE.value}


def test_runbook_names_only_log_events_metrics_and_states_that_exist() -> None:
    sources = "\n".join(
        path.read_text()
        for folder in ("accounting", "banks", "holdfast", "infra", "schemas", "workers")
        for path in (CHECKOUT / folder).rglob("*.py")
    )
    runbook = (DOCS / "runbook.md").read_text()
    names = set(re.findall(r"`([a-z]+(?:[_.][a-z]+)+)`", runbook)) - _NAMES_OF_SERVERS
    assert len(names) > 30
    assert {name for name in names if name.removesuffix("_total") not in sources} == set()


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(CHECKOUT)))
def test_links_within_the_repository_resolve(page: Path) -> None:
    text = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
    for target in re.findall(r"\]\(([^)]+)\)", text):
        if target.startswith("https://"):
            continue
        file, _, fragment = target.partition("#")
        found = (page.parent / file).resolve() if file else page
        assert found.exists(), target
        if fragment:
            headings = re.findall(r"^#+ (.+)$", found.read_text(), flags=re.MULTILINE)
            assert fragment in {anchor_of(heading) for heading in headings}, target
