"""Every way to stop an outgoing transfer."""

from collections.abc import Callable
from dataclasses import dataclass
from unittest.mock import patch

import pytest

from banks.iso20022.transport.folders import NothingSent
from holdfast.office.bank.files.commands import DiscardBankFile
from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal
from holdfast.office.payouts.pause_commands import PausePayouts, ResumePayouts, submit_waiting
from holdfast.office.payouts.platform_payout_commands import RejectShopPayout
from holdfast.office.sellers.commands import FreezeSeller, RemoveDestination, UnfreezeSeller
from holdfast.office.sellers.verification_commands import UnverifySeller, VerifySeller
from infra.rabbitmq.topology import PAYOUT_BANK
from tests.integration.workers.payout.gate.market import (
    EVERYTHING,
    OF_SHOP,
    REFUND,
    SHOP_PAYOUT,
    WITHDRAWAL,
    Market,
)
from workers.messages import SubmitCreditReturn
from workers.payout.pauses.store import pause_all


@dataclass(frozen=True)
class Stop:
    """Which transfers a stop catches, and how it ends: by `lift`, or in failures with these reasons."""

    make: Callable[[Market], object]
    caught: set[int]
    lift: Callable[[Market], object] | None = None
    failures: tuple[str, ...] = ()
    reports: bool = True


def _lose_data(market):
    market.harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), now(), '{}')"
    )


def _recover(market):
    market.harness.execute("UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'ada'")
    with market.harness.transactions.begin("recover") as work:
        submit_waiting(work, market.shop)
    _resend_return(market)


def _resume_all(market):
    market.run(ResumePayouts(why="x"))
    _resend_return(market)


def _find_shortfall(market):
    """Payouts were paused for a maintenance at the time, and that pause has ended."""
    market.run(PausePayouts(why="x"))
    with market.harness.engine.begin() as connection:
        pause_all(connection, why="money is missing", is_shortfall=True)
    _resume_all(market)


def _end_shortfall(market):
    market.run(ResumePayouts(shortfall=True, why="x"))
    _resend_return(market)


def _resend_return(market):
    """Resend the credit return, as the overdue scan does."""
    waiting = market.harness.execute("SELECT return_id FROM credit_returns WHERE state = 'ready'")
    with market.harness.transactions.begin("sweep") as work:
        work.command_for_each(
            PAYOUT_BANK, [id_ for (id_,) in waiting], lambda ids: SubmitCreditReturn(return_ids=ids)
        )


STOPS = {
    "pause": Stop(
        lambda m: m.run(PausePayouts(shop=m.shop, why="x")),
        OF_SHOP,
        lambda m: m.run(ResumePayouts(shop=m.shop, why="x")),
    ),
    "pause of all": Stop(lambda m: m.run(PausePayouts(why="x")), EVERYTHING, _resume_all, reports=False),
    "shortfall": Stop(_find_shortfall, EVERYTHING, _end_shortfall, reports=False),
    "data loss": Stop(_lose_data, EVERYTHING, _recover, reports=False),
    "freeze": Stop(
        lambda m: m.run(FreezeSeller(**m.seller_options, reason="legal")),
        {WITHDRAWAL},
        lambda m: m.run(UnfreezeSeller(**m.seller_options)),
    ),
    "unverify": Stop(
        lambda m: m.run(UnverifySeller(**m.seller_options)),
        {WITHDRAWAL},
        lambda m: m.run(VerifySeller(**m.seller_options, reference="r")),
    ),
    "reset": Stop(Market.reset_password, {WITHDRAWAL}, lambda m: m.by_two(m.review(ApproveWithdrawal))),
    "removal": Stop(
        lambda m: m.run(RemoveDestination(**m.seller_options, destination="d-1")),
        {WITHDRAWAL},
        failures=("destination_removed",),
    ),
    "rejection": Stop(
        lambda m: m.by_two(m.review(RejectWithdrawal)), {WITHDRAWAL}, failures=("cancelled",), reports=False
    ),
    "shop's rejection": Stop(
        lambda m: m.run(RejectShopPayout(shop=m.shop, reference="fees", why="x")),
        {SHOP_PAYOUT},
        reports=False,
    ),
    "debt": Stop(
        lambda m: m.charge_back(m.order), {WITHDRAWAL}, failures=("insufficient_funds",), reports=False
    ),
    "chargeback": Stop(
        lambda m: m.charge_back(m.refunded, "haus"), {REFUND}, failures=("charged_back",), reports=False
    ),
}


def commit_file(market):
    """Have the connector create its file, and fail before the first byte leaves."""
    market.submit()
    with (
        patch("banks.iso20022.transport.folders.OutFolder.upload", side_effect=NothingSent("away")),
        pytest.raises(NothingSent),
    ):
        market.connector.write()


def discard_file(market):
    [file] = market.connector.query(
        "SELECT message_id FROM connector.payment_files WHERE upload_stage = 'not_started'"
    )
    return market.run(DiscardBankFile(file=file, why="x"))
