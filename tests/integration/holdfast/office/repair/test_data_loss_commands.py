"""After data loss: what operators see, and who may resume payouts."""

from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

import pytest
from sqlalchemy import text

from accounting.actions.context import CommandSession
from accounting.errors import CommandFailed
from holdfast.office.repair import commands
from infra.settings import Settings
from tests.integration.command_support.command_runs import Holdfast
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.workers.payout.withdrawals.withdrawal_support import a_cooling_withdrawal, money
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import SellersPlatform, bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import Harness
from workers.payout.bank import BankUnavailable
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery import restore_reconciliation
from workers.recovery.data_loss_store import find_open_loss, mark_replayed
from workers.recovery.decisions import Decision, DiscrepancyKind, payments_in_doubt
from workers.recovery.high_water_store import ListedAction
from workers.recovery.restore_reconciliation import resolve_recovered_losses
from workers.recovery.store import find_known_transfers
from workers.relay.reconciler import sweep

WHY = ("--why", "the shop said all again")
TWO = ("--operator", "ada", "--second-operator", "bob")


class BankList:
    """A bank's list with the transfers that the module's database knows, and those in `listed`."""

    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.listed: list[Any] = []

    def __call__(self, _settings: object) -> list[Any]:
        return [*_matching_bank_list(self.harness), *self.listed]


@pytest.fixture
def listing(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> BankList:
    bank = BankList(harness)
    monkeypatch.setenv("HOLDFAST_BANK_URL", "http://127.0.0.1:9")
    monkeypatch.setattr(restore_reconciliation, "list_transfers", bank)
    return bank


@pytest.fixture
def lose_data(harness: Harness) -> Iterator[Callable[..., UUID]]:
    """Return a function that records a data loss of the last minute. It is removed after the test."""

    def lose(actions: tuple[ListedAction, ...] | None = ()) -> UUID:
        with harness.engine.begin() as connection:
            return record_a_loss(connection, actions)

    yield lose
    harness.execute("DELETE FROM forgotten")
    harness.execute("DELETE FROM high_water_marks")


@pytest.fixture
def platform(harness: Harness) -> SellersPlatform:
    return harness.platform(harness.a_shop())


def test_data_loss_blocks_new_transfers_even_after_payouts_are_paused_and_resumed(
    cli: Holdfast,
    make_harness: Callable[[ScriptedBank], Harness],
    lose_data: Callable[..., UUID],
    listing: BankList,
) -> None:
    bank = ScriptedBank()
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    lose_data()
    [emitted] = harness.seller_withdraws(platform.withdraws(seller, 4_000))
    assert emitted.type == "withdrawal.accepted", "withdrawals are still judged"
    for command in (("payouts", "pause", *WHY), ("payouts", "resume", *WHY, *TWO)):
        assert cli(*command).exit_code == 0
    harness.relay()
    assert (
        sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)["resting_transfers"] == 0
    )
    assert bank.submitted == []
    ran = cli("recover", "resume", *WHY, *TWO)
    assert "1 payouts and refunds go to the bank now" in ran.out
    harness.relay()
    assert harness.emitted[-1].type == "payout.settled"
    assert len(bank.submitted) == 1


def test_doctor_audit_and_recovery_report_show_the_period_lost_in_a_restore(
    cli: Holdfast, harness: Harness, lose_data: Callable[..., UUID], listing: BankList
) -> None:
    lose_data()
    with harness.engine.connect() as connection:
        loss = find_open_loss(connection)
    assert loss is not None
    [memory] = [check for check in cli("doctor", "--json").json["checks"] if check["name"] == "memory"]
    assert not memory["ok"]
    assert str(loss) in memory["detail"]
    assert str(loss) in cli("recover", "report").out
    ran = cli("audit")
    assert ran.exit_code == 1
    assert f"nothing_is_forgotten: from {loss.since:%Y-%m-%d}" in ran.out


def test_payout_status_lists_each_global_stop_until_it_ends(cli, harness, lose_data, listing):
    def stops():
        return [(row["shop"], row["stop"]) for row in cli("payouts", "status", "--json").json]

    lose_data()
    assert "the database has lost data" in cli("payouts", "status").out
    checks = {check["name"]: check for check in cli("doctor", "--json").json["checks"]}
    assert checks["payouts"]["detail"] == "stopped: the database has lost data"
    assert "recover report" in checks["memory"]["remedy"]
    assert "still stopped, because the database has lost data" in cli.approved("payouts", "resume", *WHY).out
    cli("payouts", "pause", *WHY, "--operator", "ada")
    assert stops() == [(None, "paused"), (None, "data_loss")]
    assert "still stopped, because ada paused them" in cli("recover", "resume", *WHY, *TWO).out
    assert "still stopped" not in cli.approved("payouts", "resume", *WHY).out
    assert stops() == []

    harness.execute("UPDATE high_water_marks SET server_started_at = server_started_at - interval '1 hour'")
    assert stops() == [(None, "data_loss")]
    assert "no relay has checked" in cli("payouts", "status").out


def test_report_shows_each_senders_last_message_before_the_data_loss(
    cli: Holdfast, harness: Harness, lose_data: Callable[..., UUID], listing: BankList
) -> None:
    shop = harness.a_shop()
    harness.send_orders(order_paid(shop, order_data()))
    since = harness.value("SELECT clock_timestamp()")
    harness.send_orders(order_paid(shop, order_data()))
    id_ = lose_data()
    harness.execute(
        "UPDATE forgotten SET forgotten_from = :since WHERE forgotten_id = :id", since=since, id=id_
    )
    emitted = cli("recover", "report", "--json").json
    assert datetime.fromisoformat(emitted["last_heard"][f"/shops/{shop}"]) <= since
    assert datetime.fromisoformat(emitted["forgotten"][0]["since"]) == since


@pytest.mark.parametrize("known", [True, False])
def test_lost_operator_actions_are_reported_and_resuming_needs_an_approver(
    cli: Holdfast, harness: Harness, lose_data: Callable[..., UUID], listing: BankList, *, known: bool
) -> None:
    """
    A lost action can be dangerous: a key that was revoked in the period lost in the restore is
    valid again.
    """
    revoked = ListedAction(datetime.now(UTC), "ben", "shop_key_revoked", "acme/01a2")
    id_ = lose_data((revoked, revoked) if known else None)
    with harness.engine.begin() as connection:
        mark_replayed(connection, id_, by="holdfast")
    output = cli("recover", "report").out
    assert ("shop_key_revoked" in output and "acme/01a2" in output) is known
    assert ("operator actions in that period are unknown" in output) is not known
    emitted = cli("recover", "report", "--json").json["forgotten"][0]["actions"]
    assert (emitted is None) is not known
    assert not known or [action["subject"] for action in emitted] == ["acme/01a2"]
    ran = cli("recover", "resume", *WHY, "--operator", "ada")
    assert ran.exit_code == 2
    assert ("operator actions were lost (1)" in ran.err) is known
    assert cli("recover", "resume", *WHY, *TWO).exit_code == 0


def test_payouts_resume_automatically_after_a_replay_without_findings(
    make_harness: Callable[[ScriptedBank], Harness], lose_data: Callable[..., UUID]
) -> None:
    bank = ScriptedBank()
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    revoked = ListedAction(datetime.now(UTC), "ben", "shop_key_revoked", "acme/01a2")

    def ended(
        actions: tuple[ListedAction, ...] | None, *, replayed: bool, listed: Any = (), quiet: str = "1 minute"
    ) -> bool:
        harness.execute("DELETE FROM forgotten")
        id_ = lose_data(actions)
        if replayed:
            with harness.engine.begin() as connection:
                mark_replayed(connection, id_, by="holdfast")
        harness.execute("UPDATE forgotten SET replayed_at = replayed_at - CAST(:by AS interval)", by=quiet)
        bank.listed = [*_matching_bank_list(harness), *listed]
        left_for_review = resolve_recovered_losses(harness.engine, bank)
        assert left_for_review is bool(listed)
        return bool(harness.value("SELECT state = 'ended' FROM forgotten"))

    assert not ended((), replayed=False)
    assert not ended((), replayed=True, quiet="1 second"), "a second server may be writing"
    assert not ended(None, replayed=True), "nobody knows what operators did"
    assert not ended((revoked,), replayed=True), "a stolen key is good again"
    unknown = ListedTransfer(
        position=1_000_000,
        end_to_end_id="f" * 32,
        status=BankStatus.SETTLED,
        amount_minor=100,
        currency="CNY",
    )
    assert not ended((), replayed=True, listed=[unknown])
    [emitted] = harness.seller_withdraws(platform.withdraws(seller, 4_000))
    assert (emitted.type, bank.submitted) == ("withdrawal.accepted", [])
    assert ended((), replayed=True)
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    harness.run()
    assert len(bank.submitted) == 1


def _matching_bank_list(harness: Harness) -> list[ListedTransfer]:
    """Return a bank's transfer list that agrees with this database."""
    statuses = {"settled": BankStatus.SETTLED, "returned": BankStatus.RETURNED, "failed": BankStatus.REJECTED}
    with harness.engine.connect() as connection:
        known = find_known_transfers(connection)
    return [
        ListedTransfer(
            position=number,
            end_to_end_id=transfer.end_to_end_id,
            status=statuses[transfer.state],
            amount_minor=transfer.amount_minor,
            currency=transfer.currency,
        )
        for number, transfer in enumerate(known, start=1)
        if transfer.state in statuses
    ]


def test_one_operator_can_resume_after_a_replay_without_findings(
    cli: Holdfast, harness: Harness, lose_data: Callable[..., UUID], monkeypatch: pytest.MonkeyPatch
) -> None:
    id_ = lose_data()
    alone = ("recover", "resume", *WHY, "--operator", "ada")
    ran = cli(*alone)
    assert ran.exit_code == 2
    assert "not replayed yet" in ran.err
    with harness.engine.begin() as connection:
        mark_replayed(connection, id_, by="relay")
    credit = Decision(DiscrepancyKind.CREDIT_WITHOUT_ORDER, "RF18", "in suspense, as before", "")
    decisions = [Decision(DiscrepancyKind.UNKNOWN_TO_US, "a", "the bank has it", ""), credit]
    monkeypatch.setattr(commands, "find_decisions", lambda _engine, _listing: (1, decisions))
    ran = cli(*alone)
    assert ran.exit_code == 2
    assert "1 discrepancies need a decision" in ran.err
    same = ("recover", "resume", *WHY, "--operator", "ada", "--second-operator", " ADA ")
    assert cli(*same).exit_code == 2
    del decisions[0]
    assert cli(*alone).exit_code == 0
    with harness.engine.connect() as connection:
        row = connection.execute(text("SELECT state, ended_by, ended_by_second FROM forgotten")).one()
    assert tuple(row) == ("ended", "ada", None)
    assert "nothing is changed" in cli(*alone).out


def recorded_resume(harness):
    return harness.value(
        "SELECT details FROM operator_actions WHERE action = 'forgetting_ended'"
        " ORDER BY action_id DESC LIMIT 1"
    )


def test_resuming_prints_and_records_each_finding_that_it_overrides(cli, harness, lose_data, listing):
    lose_data()
    lost = ["e" * 32, "f" * 32]
    listing.listed = [
        ListedTransfer(
            position=1, end_to_end_id=id_, status=BankStatus.SETTLED, amount_minor=20_000, currency="EUR"
        )
        for id_ in lost
    ]
    findings = cli("recover", "report", "--json").json["decisions"]
    ran = cli("recover", "resume", "--override", "transfer_unknown_to_us=2", *WHY, *TWO)
    assert ran.exit_code == 0
    for id_ in lost:
        assert f"overridden: transfer_unknown_to_us {id_}: 200.00 EUR, settled at the bank\n" in ran.out
    assert ran.out.count("overridden: ") == len(findings)
    recorded = recorded_resume(harness)
    assert recorded["bank_error"] is None
    assert recorded["overridden"] == [
        {name: finding[name] for name in ("what", "subject", "detail")} for finding in findings
    ]


@pytest.mark.parametrize(("cause", "exit_code_alone"), [("no answer", 1), ("set HOLDFAST_BANK_URL", 2)])
def test_resuming_without_the_bank_needs_an_override_and_lists_the_databases_findings(
    cli, harness, lose_data, listing, monkeypatch, *, cause, exit_code_alone
):
    def fail(_bank):
        raise BankUnavailable(cause)

    monkeypatch.setattr(restore_reconciliation, "list_transfers", fail)
    if "HOLDFAST_BANK_URL" in cause:
        monkeypatch.delenv("HOLDFAST_BANK_URL")
    credit = credit_data(order_data())
    harness.send_bank_events(bank_credited(credit))
    with harness.engine.begin() as connection:
        mark_replayed(connection, lose_data(), by="relay")
    assert cli("recover", "resume", *WHY, "--operator", "ada").exit_code == exit_code_alone
    refused = cli("recover", "resume", *WHY, *TWO)
    assert refused.exit_code == 1
    assert cause in refused.err
    assert "`--override bank`" in refused.err
    ran = cli("recover", "resume", "--override", "bank", *WHY, *TWO)
    assert ran.exit_code == 0
    assert f"overridden: the bank did not answer, so no transfer was compared: {cause}" in ran.out
    assert f"overridden: credit_without_order {credit['bank_reference']}" in ran.out
    assert "transfer_unknown_to_bank" not in ran.out
    assert recorded_resume(harness)["bank_error"].startswith(cause)


@pytest.mark.parametrize("override", ["payments_in_doubt=1", "transfer_unknown_to_us", "all=1"])
def test_invalid_override_is_refused(cli, override):
    refused = cli("recover", "resume", "--override", override, *WHY, *TWO)
    assert refused.exit_code == 2
    assert "--override" in refused.err


def test_loss_detected_after_the_comparison_stays_open(harness, lose_data, listing):
    with harness.engine.begin() as connection:
        mark_replayed(connection, lose_data(), by="relay")
    resume = commands.ResumeAfterDataLoss(why="all is known")
    settings = Settings.model_construct(bank_url="http://127.0.0.1:9")
    resume.prepare(
        CommandSession(engine=harness.engine, settings=settings, policy=resume.policy, why="", operator="ada")
    )
    lose_data()
    with pytest.raises(CommandFailed, match="run the command again"):
        execute(harness, resume)


def test_comparison_made_while_payments_were_in_doubt_does_not_count(cli, lose_data, monkeypatch):
    lose_data()
    doubt = payments_in_doubt("so far", is_listed=True)
    monkeypatch.setattr(commands, "find_decisions", lambda _engine, _listing: (0, [doubt]))
    assert "run the command again" in cli("recover", "resume", *WHY, *TWO).err


def test_withdrawal_paid_in_the_period_lost_in_a_restore_cannot_be_rejected(cli, harness, lose_data, listing):
    platform = harness.platform(harness.a_shop())
    seller, _ = a_cooling_withdrawal(harness, platform, 4_000)
    [row] = harness.execute("SELECT payout_id, withdrawal_id FROM withdrawals WHERE seller_id = :s", s=seller)
    reject = ("withdrawal", "reject", platform.shop, row.withdrawal_id, *WHY, "--operator")
    lose_data()
    paid = ListedTransfer(
        position=1,
        end_to_end_id=row.payout_id.hex,
        status=BankStatus.SETTLED,
        amount_minor=4_000,
        currency="CNY",
    )
    listing.listed = [paid]
    refused = cli(*reject, "ada")
    assert refused.exit_code == 1
    assert "the bank received it" in refused.err

    listing.listed = []
    assert [cli(*reject, name).exit_code for name in ("ada", "bob")] == [0, 0]
    assert money(harness, platform, seller) == (10_000, 0)
