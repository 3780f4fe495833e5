"""A correction stops a refund until its payment file leaves, also after a restore."""

import shlex
from datetime import UTC, datetime
from uuid import UUID

import pytest

from accounting.errors import CommandFailed
from holdfast.office.refunds.correction_commands import CorrectRefund
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.workers.payout.gate.market import EVERYTHING, REFUND, REFUND_PARTS, SPLIT_REFUND
from tests.integration.workers.payout.gate.stops import STOPS, commit_file, discard_file
from tests.workflow_support.races import while_paused
from tests.workflow_support.shop_books import assert_books_agree
from workers.ordering.lost_decision_store import CORRECTED, RefundCorrection, list_parts
from workers.recovery.high_water_store import Identity, ListedAction, find_server, write_mark
from workers.recovery.restore_reconciliation import find_decisions_without_bank

KEPT = 110
ADVANCES = {"holdfast": lambda _: None, "connector": lambda market: market.submit(), "file": commit_file}


def refund_of(market, amount):
    query = "SELECT * FROM refunds WHERE shop_id = :shop AND amount_minor = :amount"
    [refund] = market.harness.execute(query, shop=market.shop, amount=amount)
    return refund


def correct(market, amount=REFUND, kept=KEPT):
    refund = refund_of(market, amount).refund_id
    parts = [f"{market.seller}={kept}"]
    return market.run(CorrectRefund(shop=market.shop, refund=refund, parts=parts, why="x"))


def returned(market):
    return sum(event.data["amount"] for event in market.harness.emitted if event.type == "hold.restored")


def finish(market):
    for _ in range(3):
        market.run_all()
    assert market.violations() == []
    assert_books_agree(market.harness.engine, market.shop)
    return market.at_bank()


@pytest.mark.parametrize("stage", ADVANCES)
@pytest.mark.parametrize(("amount", "transfers"), [(REFUND, {REFUND}), (SPLIT_REFUND, REFUND_PARTS)])
def test_buyer_gets_only_the_corrected_amount(market, stage, amount, transfers):
    ADVANCES[stage](market.with_every_kind())
    assert correct(market, amount).data["stage"] == stage
    market.settle()
    assert returned(market) == (amount - KEPT if stage == "holdfast" else 0), (
        "the connector has not confirmed"
    )
    if stage == "file":
        assert market.run_all() == set()
        discard_file(market)
    assert finish(market) == EVERYTHING - transfers | {KEPT}
    assert returned(market) == amount - KEPT
    assert market.failures() == ["corrected"]


def test_money_returns_during_a_pause_and_the_rest_leaves_after_it(market):
    market.with_every_kind().submit()
    STOPS["pause"].make(market)
    correct(market)
    assert KEPT not in finish(market)
    assert returned(market) == REFUND - KEPT
    STOPS["pause"].lift(market)
    assert finish(market) == EVERYTHING - {REFUND} | {KEPT}


@pytest.mark.parametrize("amount", [REFUND, SPLIT_REFUND])
def test_correction_is_refused_once_the_file_has_left(market, amount):
    market.with_every_kind().run_all()
    with pytest.raises(CommandFailed, match="past its point of no return"):
        correct(market, amount)


def test_upload_waits_for_a_correction_that_is_being_made(market):
    market.with_every_kind().submit()
    at = "workers.payout.refunds.correction_store.open_correction"
    while_paused(market.harness.engine, at, lambda: correct(market), market.connector.write)
    assert REFUND not in market.at_bank()
    if market.connector.query(
        "SELECT message_id FROM connector.payment_files WHERE upload_stage = 'not_started'"
    ):
        discard_file(market)
    assert finish(market) == EVERYTHING - {REFUND} | {KEPT}


def test_checkpoint_lists_a_correction_with_all_that_its_repeat_needs(market):
    market.with_every_kind().submit()
    correct(market)
    with market.harness.engine.connect() as connection:
        checkpoint = write_mark(connection, find_server(connection), Identity())
    assert a_correction(market, "connector") in [action.correction for action in checkpoint.actions]


def a_correction(market, stage):
    refund = refund_of(market, REFUND)
    return RefundCorrection(
        refund_key=UUID(str(refund.refund_key)),
        shop_id=market.shop,
        order_id=refund.order_id,
        origin="refund",
        refund_id=refund.refund_id,
        currency="EUR",
        parts=list_parts({market.seller: KEPT}, {}),
        attempt=0,
        stage=stage,
    )


@pytest.fixture
def lose(market):
    def lose(stage):
        correction = a_correction(market, stage)
        subject = f"{market.shop}/{correction.order_id}"
        action = ListedAction(datetime.now(UTC), "ada", CORRECTED, subject, correction=correction)
        with market.harness.engine.begin() as connection:
            record_a_loss(connection, (action,))

    yield lose
    market.harness.execute("DELETE FROM high_water_marks")


def lost_decisions(market):
    return [
        found for found in find_decisions_without_bank(market.harness.engine) if found.what == "decision_lost"
    ]


@pytest.mark.parametrize(
    ("restored", "lost", "attempt"),
    [("holdfast", "holdfast", 0), ("holdfast", "file", 1), ("connector", "connector", 1)],
)
def test_lost_correction_is_repeated_under_the_id_that_the_bank_may_have(
    market, lose, restored, lost, attempt
):
    ADVANCES[restored](market.with_every_kind())
    lose(lost)
    [finding] = lost_decisions(market)
    refund_id = refund_of(market, REFUND).refund_id
    command = ["holdfast", "refund", "correct", "--shop", market.shop, "--refund", refund_id]
    assert shlex.split(finding.detail.splitlines()[-1])[:-2] == [
        *command,
        "--part",
        f"{market.seller}=1.10 EUR",
    ]
    with pytest.raises(CommandFailed, match="Repeat it first, unchanged"):
        correct(market, kept=KEPT + 1)

    correct(market)
    assert finish(market) == set()
    assert lost_decisions(market) == []
    assert returned(market) == REFUND - KEPT
    assert refund_of(market, REFUND).attempt == attempt
    STOPS["data loss"].lift(market)
    assert finish(market) == EVERYTHING - {REFUND} | {KEPT}


def test_refund_of_a_lost_correction_waits_for_a_day_after_the_recovery(market, lose):
    market.with_every_kind().submit()
    lose("connector")
    STOPS["data loss"].lift(market)
    assert finish(market) == EVERYTHING - {REFUND}
    market.harness.execute("UPDATE forgotten SET ended_at = ended_at - interval '1 day'")
    assert finish(market) == EVERYTHING
