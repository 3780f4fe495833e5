"""Each day's figures are recorded when its statement closes, and a shortfall pauses payouts."""

import csv
import json
from collections.abc import Callable
from datetime import date, timedelta
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.exc import DBAPIError

from accounting.day_close.checks import DayOutcome
from accounting.day_close.store import DayRecord, DayRecordKind
from accounting.reconciliation import store as reconciliation
from holdfast.monitoring.gauges import GAUGES
from infra.postgres.engine import read_now
from infra.postgres.namespace import use_schema
from infra.postgres.roles import role_name
from infra.settings import PausePayoutsOn, read_schema
from tests.integration.command_support.client_accounts import (
    DAYS_LATER,
    a_day_passes,
    an_account,
    record_closed_days,
)
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.days import today, yesterday
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from workers.payment.statement_entries.store import close_statements
from workers.relay.days import Days, must_pause

pytestmark = pytest.mark.custom_plans

WHY = ("--why", "paid in")


def recorded(holdfast: Holdfast, command: str, *more: str) -> list[Any]:
    ran = holdfast(command, "--records", "--json", *more)
    assert ran.exit_code == 0, ran.err
    return list(ran.json)


def pauses(holdfast: Holdfast) -> list[Any]:
    return list(holdfast("payouts", "status", "--json").json)


def test_day_is_recorded_immutably_once_its_statement_closes(cli: Holdfast, harness: Harness) -> None:
    account = an_account(cli, harness, "SEK")
    left = a_day_passes(harness, account, today(), 0, 700, currency="SEK")
    record_closed_days(harness)
    record_closed_days(harness)
    [first] = recorded(cli, "reconcile", "--account", account)
    assert (first["closing"], first["ledger"], first["difference"]) == (700, 700, 0)
    assert (first["verdict"], first["number"], first["open"][0]["since"]) == ("ok", 1, str(today()))
    # Another statement of the same day is another row.
    a_day_passes(harness, account, today(), left + 5, 100, currency="SEK")
    record_closed_days(harness)
    second, again = recorded(cli, "reconcile", "--account", account)
    assert (again, second["number"]) == (first, 2)
    assert (second["verdict"], second["difference"]) == ("unexplained", 5)
    found = next(day for day in cli("audit", "--json").json["days"] if day.get("account") == account)
    assert found == second
    assert f"{today()}, sim/{account.upper()}: unexplained" in cli("audit").out
    assert "unexplained" in cli("reconcile", "--records").out


@pytest.mark.parametrize(
    ("currency", "amounts", "opening"),
    [("MXN", (100_00, 900_00), ()), ("RON", (100_00, -100_00), ("--opening", "0"))],
    ids=["no opening balance", "the opening balance recurs"],
)
def test_a_first_day_of_unnumbered_statements_closes_with_the_last_balance(
    cli: Holdfast, harness: Harness, currency: str, amounts: tuple[int, int], opening: tuple[str, ...]
) -> None:
    as_of = ("--as-of", str(yesterday())) if opening else ()
    account = an_account(cli, harness, currency, *opening, *as_of)
    balance_minor = 0
    statements = []
    for statement_id, amount in zip(("9", "10"), amounts, strict=True):
        of_statement = {"account": account, "statement_id": statement_id, "booked_at": f"{today()}T12:00:00Z"}
        order = order_data(splits={"s-1": abs(amount)}, currency=currency)
        if amount > 0:
            credit = credit_data(order, **of_statement)
            harness.send_bank_events(bank_credited(credit))
        else:
            reversal = debit_data(order, takes_back=credit["statement_line"], **of_statement)
            harness.send_bank_events(bank_debited(reversal | {"bank_reference": credit["bank_reference"]}))
        data = statement_data(account, str(today()), balance_minor, amount, currency=currency)
        statements.append(statement_closed(data | {"statement_id": statement_id}))
        balance_minor += amount
    harness.send_bank_events(*statements)
    pauses_before = pauses(cli)
    record_closed_days(harness)
    [record] = recorded(cli, "reconcile", "--account", account)
    assert record["closing"] == sum(amounts)
    assert record["verdict"] == "ok"
    assert pauses(cli) == pauses_before


def test_day_is_not_recorded_until_all_its_entries_are_processed(cli: Holdfast, harness: Harness) -> None:
    """A payout's debit that is not matched yet would look like missing money."""
    account = an_account(cli, harness, "NOK")
    statement = statement_data(account, str(today()), 0, 700, currency="NOK")
    harness.send_bank_events(statement_closed(statement))
    record_closed_days(harness)
    assert recorded(cli, "reconcile", "--account", account) == []
    emitted = {
        "account": account,
        "statement_id": statement["statement_id"],
        "booked_at": f"{today()}T12:00:00Z",
    }
    order = order_data(splits={"s-1": 700}, currency="NOK")
    harness.send_bank_events(
        bank_credited(credit_data(order, kind="transfer_return", end_to_end_id="x", **emitted))
    )
    unjudged = "UPDATE bank_credits SET judged_at = {} WHERE statement_id = :id"
    harness.execute(unjudged.format("NULL"), id=statement["statement_id"])
    record_closed_days(harness)
    assert recorded(cli, "reconcile", "--account", account) == []
    harness.execute(unjudged.format("clock_timestamp()"), id=statement["statement_id"])
    record_closed_days(harness)
    assert len(recorded(cli, "reconcile", "--account", account)) == 1


def test_missing_money_pauses_payouts_each_day_until_operators_resume(
    cli: Holdfast, harness: Harness
) -> None:
    account = an_account(cli, harness, "DKK")
    left = a_day_passes(harness, account, yesterday(), 0, 700, -40, currency="DKK")
    record_closed_days(harness, PausePayoutsOn.NEVER)
    [short] = recorded(cli, "safeguarding", "--day", str(yesterday()))
    assert (short["requirement"], short["resource"], short["difference"]) == (700, 660, -40)
    assert short["verdict"] == "shortfall"
    assert short["paused_payouts"] is False
    assert pauses(cli) == []
    left = a_day_passes(harness, account, today(), left, 100, currency="DKK")
    record_closed_days(harness)
    [paused] = pauses(cli)
    assert (paused["shop"], paused["paused_by"]) == (None, "holdfast")
    assert "-0.40 DKK" in paused["reason"]
    assert cli.approved("payouts", "resume", "--shortfall", *WHY).exit_code == 0
    # The same shortfall after a further statement: operators have already reviewed that day.
    left = a_day_passes(harness, account, today(), left, 1, currency="DKK")
    record_closed_days(harness)
    newest, *_ = recorded(cli, "safeguarding", "--day", str(today()))
    assert newest["difference"] == -40
    assert newest["paused_payouts"] is False
    assert pauses(cli) == []
    a_day_passes(harness, account, today() + timedelta(days=1), left, currency="DKK")
    record_closed_days(harness)
    assert len(pauses(cli)) == 1
    assert cli.approved("payouts", "resume", "--shortfall", *WHY).exit_code == 0


def test_money_on_an_unregistered_account_is_not_a_shortfall(cli: Holdfast, harness: Harness) -> None:
    order = order_data(splits={"s-1": 500}, currency="CHF")
    harness.send_bank_events(bank_credited(credit_data(order)))
    a_day_passes(harness, an_account(cli, harness, "CHF"), today(), 0, 100, currency="CHF")
    record_closed_days(harness)
    [found] = recorded(cli, "safeguarding", "--day", str(today()))[:1]
    assert found["difference"] == -500
    assert found["verdict"] == "no_account"
    assert pauses(cli) == []


def test_incremental_daily_reconciliation_equals_a_full_one(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness], monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The days include payouts that the bank debits a day later, refunds, an entry from before its
    account was registered, and transfers between two of the installation's accounts.
    """
    monkeypatch.setattr(reconciliation, "COMMITTED_WITHIN", timedelta())
    bank = ScriptedBank(submit=[SETTLED] * 3)
    harness = make_harness(bank)
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    before = fresh("ACC")
    account = fresh("ACC")
    early = credit_data(order_data(splits={"s-1": 11}), account=before, booked_at=f"{today()}T01:00:00Z")
    harness.send_bank_events(bank_credited(early))
    for account_id in (before, account):
        terms = ("--currency", "CNY", "--purpose", "clients")
        assert cli("bank", "account", "add", "sim", account_id, *terms).exit_code == 0
    assert cli("bank", "account", "payouts", "sim", account).exit_code == 0
    platform = harness.platform(harness.a_shop())
    balances = dict.fromkeys((before, account), 0)
    balances[before] = 11
    paid: list[tuple[str, int]] = []

    def a_day(day: date) -> None:
        """Report the previous day's debits, then pay an order and make a payout and a refund."""
        emitted = {"account": account, "statement_id": fresh("st"), "booked_at": f"{day}T12:00:00Z"}
        order = order_data()
        harness.send_orders(order_paid(platform.shop, order))
        harness.send_bank_events(bank_credited(credit_data(order, **emitted)))
        amounts = [10_000]
        ours = {"bank_reference": "", "currency": "CNY", "reason": "ours"}
        for end_to_end_id, amount in paid:
            line = {"amount": amount, "statement_line": fresh("line"), "end_to_end_id": end_to_end_id}
            harness.send_bank_events(bank_debited(emitted | ours | line | {"kind": "transfer"}))
            amounts.append(-amount)
        own = ours | {"amount": 7, "statement_line": fresh("line"), "kind": "own_transfer"}
        harness.send_bank_events(bank_debited(emitted | own | {"counter_account": before}))
        amounts.append(-7)
        paid.clear()
        already = len(bank.submitted)
        harness.send_buyer_requests(refund_requested(platform.shop, order, {"s-1": 3_000}))
        paid.extend((transfer.end_to_end_id, 3_000) for transfer in bank.submitted[already:])
        closed = statement_data(account, str(day), balances[account], *amounts)
        harness.send_bank_events(statement_closed(closed | {"statement_id": emitted["statement_id"]}))
        balances[account] += sum(amounts)
        harness.send_bank_events(statement_closed(statement_data(before, str(day), balances[before])))

    for number in range(3):
        day = today() + timedelta(days=number)
        a_day(day)
        asked = ("reconcile", "--day", str(day), "--json")
        whole = cli(*asked, "--full").json
        assert cli(*asked).json == whole
        record_closed_days(harness, PausePayoutsOn.NEVER)
        assert cli(*asked).json == cli(*asked, "--full").json == whole
        assert next(record["in_transit"] for record in whole if record["account"] == account)
    settled = "SELECT max(CAST(carried ->> 'settled_minor' AS bigint)) FROM day_records WHERE subject = :of"
    assert harness.value(settled, of=f"sim/{account.upper()}") > 0


def test_safeguarding_evidence_is_verified_with_public_keys_alone(
    cli: Holdfast, harness: Harness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = tmp_path / "keys.json"
    keys.write_text(cli("keys", "public", "--json").out)
    account = an_account(cli, harness, "PLN")
    a_day_passes(harness, account, yesterday(), 0, 700, -40, currency="PLN")
    record_closed_days(harness, PausePayoutsOn.NEVER)
    ran = cli("safeguarding", "--evidence", str(tmp_path), "--day", str(yesterday()), "--json")
    text_ = Path(ran.json["text"])
    assert text_.read_text().startswith(f"holdfast-evidence-1\nday {yesterday()}\n")
    pack = json.loads(text_.with_suffix(".json").read_text())
    [of_account] = [record for record in pack["reconciliations"] if record["account"] == account]
    assert (of_account["closing"], of_account["verdict"]) == (660, "ok")
    [month] = [row for row in pack["month"] if row["currency"] == "PLN"]
    assert (month["highest_requirement"], month["lowest_resource"], month["largest_shortfall"]) == (
        700,
        660,
        40,
    )
    table = text_.with_suffix(".csv")
    rows = list(csv.DictReader(StringIO(table.read_text())))
    assert {"requirement", "difference"} <= {row["what"] for row in rows if row["currency"] == "PLN"}

    monkeypatch.delenv("HOLDFAST_DATABASE_URL")
    check = ("safeguarding", "--verify", str(text_), "--keys", str(keys))
    assert cli(*check).exit_code == 0
    table.write_text(table.read_text().replace("700", "699"))
    assert f"{table.name} was changed" in cli(*check).out
    text_.write_text(text_.read_text().replace("day ", "day  "))
    refused = cli(*check, "--json")
    assert refused.exit_code == 1
    assert refused.json["ok"] is False
    assert cli("safeguarding", "--verify", str(keys), "--keys", str(keys)).exit_code == 2


def test_evidence_age_metric_resets_only_when_the_latest_day_is_written(cli, harness, tmp_path) -> None:
    a_day_passes(harness, an_account(cli, harness, "CZK"), yesterday(), 0, 700, currency="CZK")
    record_closed_days(harness, PausePayoutsOn.NEVER)
    [gauge] = [gauge for gauge in GAUGES if gauge.name == "holdfast_evidence_age_seconds"]

    def is_reset_by(*arguments: object) -> bool:
        with harness.engine.connect() as connection:
            began = read_now(connection)
        cli("safeguarding", "--evidence", *map(str, arguments))
        with harness.engine.connect() as connection:
            return gauge.read(connection).samples[0].value <= (read_now(connection) - began).total_seconds()

    (tmp_path / "no folder").touch()
    assert not is_reset_by(tmp_path / "no folder")
    assert not is_reset_by(tmp_path, "--day", yesterday())
    assert is_reset_by(tmp_path)


def test_day_without_a_record_has_no_evidence(cli: Holdfast, tmp_path: Path) -> None:
    ran = cli("safeguarding", "--evidence", str(tmp_path), "--day", "2020-01-01")
    assert ran.exit_code == 1
    assert list(tmp_path.iterdir()) == []


def a_record(
    kind: DayRecordKind, verdict: DayOutcome, difference_minor: int, *, paused: bool = False
) -> DayRecord:
    return DayRecord(
        kind=kind,
        subject="",
        currency="EUR",
        day=today(),
        statements=1,
        verdict=verdict,
        difference_minor=difference_minor,
        content={},
        paused_payouts=paused,
    )


@pytest.mark.parametrize(
    ("found", "pausing"),
    [
        (a_record(DayRecordKind.SAFEGUARDING, DayOutcome.SHORTFALL, -1), {"shortfall", "difference"}),
        (a_record(DayRecordKind.SAFEGUARDING, DayOutcome.OK, 1), set()),
        (a_record(DayRecordKind.SAFEGUARDING, DayOutcome.NO_ACCOUNT, -1), set()),
        (a_record(DayRecordKind.RECONCILIATION, DayOutcome.UNEXPLAINED, 1), {"difference"}),
        (a_record(DayRecordKind.RECONCILIATION, DayOutcome.UNEXPLAINED, 0), set()),
    ],
)
def test_pause_policy_decides_which_daily_results_pause_payouts(found: DayRecord, pausing: set[str]) -> None:
    assert {policy.value for policy in PausePayoutsOn if must_pause(policy, found, [])} == pausing
    seen = a_record(found.kind, found.verdict, 9 * found.difference_minor, paused=True)
    assert not any(must_pause(policy, found, [seen]) for policy in PausePayoutsOn)


@pytest.mark.parametrize(
    ("earlier", "pauses_again"),
    [([-50], True), ([-100], False), ([-170], False), ([-50, -170], True), ([0, -170], True)],
    ids=["grown", "the same", "shrunk", "grown after it shrank", "missing again"],
)
def test_day_pauses_again_if_more_is_missing_than_in_its_last_record(earlier, pauses_again):
    def a_result(difference_minor):
        verdict = DayOutcome.SHORTFALL if difference_minor else DayOutcome.OK
        return a_record(DayRecordKind.SAFEGUARDING, verdict, difference_minor, paused=True)

    before = [a_result(difference_minor) for difference_minor in earlier]
    assert must_pause(PausePayoutsOn.SHORTFALL, a_result(-100), before) is pauses_again


def test_relay_role_suffices_to_record_a_day_and_pause_payouts(
    cli: Holdfast, harness: Harness, database_url: str
) -> None:
    assert cli("database", "roles").exit_code == 0
    account = an_account(cli, harness, "HUF")
    a_day_passes(harness, account, today(), 0, 700, -40, currency="HUF")
    with harness.engine.begin() as connection:
        close_statements(connection)
    url = "postgresql+psycopg://" + database_url.split("://", 1)[1]
    engine = create_engine(url, connect_args={"options": f"-c role={role_name('relay')}"})
    use_schema(engine, read_schema())
    Days(engine, PausePayoutsOn.SHORTFALL, settled_seconds=DAYS_LATER).record()
    engine.dispose()
    assert [record["verdict"] for record in recorded(cli, "reconcile", "--account", account)] == ["ok"]
    assert len(pauses(cli)) == 1
    assert cli.approved("payouts", "resume", "--shortfall", *WHY).exit_code == 0


def test_relay_role_cannot_resume_payouts_or_change_a_day_record(cli: Holdfast, harness: Harness) -> None:
    assert cli("database", "roles").exit_code == 0
    for statement in (
        "DELETE FROM payout_pauses",
        "DELETE FROM shortfall_pauses",
        "UPDATE day_records SET verdict = 'ok'",
        "DELETE FROM day_records",
    ):
        with harness.engine.connect() as connection:
            connection.execute(text(f"SET LOCAL ROLE {role_name('relay')}"))
            with pytest.raises(DBAPIError, match="permission denied"):
                connection.execute(text(statement))
