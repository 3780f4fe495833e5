"""Model-based test of the whole workflow; `make model` runs it longer and with a new seed."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test
from msgspec.structs import replace
from sqlalchemy import Engine

from tests.integration.model.model_comparison import EXAMPLES, IS_LONG_RUN, PERIOD_SECONDS, SEED, STEPS
from tests.integration.model.workflow_machine import Workflow
from tests.workflow_support.harness import database_engine
from tests.workflow_support.stepped_clock import SteppedClock
from workers.escrow.holds import handlers
from workers.escrow.holds.release_conditions import Hold, Release, ReleaseDecision, decide_release


@pytest.fixture(scope="module")
def engine(database_url: str, clock: SteppedClock) -> Iterator[Engine]:
    """An engine that is opened after the test clock is installed."""
    assert clock
    with database_engine(database_url) as engine:
        yield engine


@pytest.fixture(scope="module", autouse=True)
def audit_engine(database_url, clock):
    """The audit's own sessions, so that the handlers' sessions stay as they are in production."""
    assert clock
    with database_engine(database_url) as Workflow.audit_engine:
        yield


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("examples", [EXAMPLES] if IS_LONG_RUN else [6, EXAMPLES])
@pytest.mark.timeout(0 if IS_LONG_RUN else 600)
def test_handlers_match_the_reference_ledger_in_any_event_order(
    engine: Engine, clock: SteppedClock, examples: int
) -> None:
    print(f"HOLDFAST_MODEL_SEED={SEED} repeats this run")  # noqa: T201 - pytest shows it with a failure

    @seed(SEED)
    class OnThisDatabase(Workflow):
        pass

    OnThisDatabase.engine = engine
    OnThisDatabase.clock = clock
    run_state_machine_as_test(  # type: ignore[no-untyped-call]  # Hypothesis leaves it untyped
        OnThisDatabase,
        settings=settings(
            max_examples=examples,
            stateful_step_count=STEPS,
            deadline=None,
            # The seed alone decides what a run does; no file of earlier failures does.
            database=None,
            print_blob=True,
            phases=[Phase.generate, Phase.shrink],
            report_multiple_bugs=False,
            suppress_health_check=list(HealthCheck),
        ),
    )


def test_model_detects_an_injected_fee_error(
    engine: Engine, clock: SteppedClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    This test shows that the model can fail: each escrow release is patched to charge a fee that is
    one minor unit too high.
    """

    def decide_greedily(hold: Hold, **moments: Any) -> ReleaseDecision:
        decision = decide_release(hold, **moments)
        if isinstance(decision, Release) and decision.seller_minor > 1:
            return replace(decision, fee_minor=decision.fee_minor + 1)
        return decision

    monkeypatch.setattr(Workflow, "engine", engine, raising=False)
    monkeypatch.setattr(Workflow, "clock", clock, raising=False)
    monkeypatch.setattr(handlers, "decide_release", decide_greedily)
    machine = Workflow()
    machine.begin("confirmed")
    machine.an_order_is_paid([100], "credited", machine.books.terms, None)
    machine.every_account_holds_what_the_books_say()
    machine.the_clock_jumps(PERIOD_SECONDS, "ring")
    with pytest.raises(AssertionError):
        machine.every_account_holds_what_the_books_say()
    machine.harness.close()
