"""
The reports of closed periods stay as each release printed them, because shops have filed them.

A failure here means that a change alters a filed figure. Change the code, and never the recorded files.
"""

from collections import Counter
from contextlib import contextmanager
from datetime import datetime, timedelta
from decimal import Decimal

import pytest

from tests.integration.changing import daily_checks, filed_reports, releases
from tests.workflow_support import months
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.harness import Harness, database_engine

RELEASES = [folder for folder in releases.RELEASES if (folder / filed_reports.REPORTS).exists()]
WITH_DAILY_CHECKS = [folder for folder in RELEASES if folder.name != "release_0_7_1"]
# Figures that releases have added. A period that was closed without one has none of it.
ADDED_FIGURES = {"carried_over"}


@pytest.fixture(scope="module", params=RELEASES, ids=lambda folder: folder.name)
def release(request):
    return request.param


@pytest.fixture(scope="module")
def filed(release):
    return filed_reports.load(release / filed_reports.REPORTS)


@pytest.fixture
def upgraded(release, databases, monkeypatch):
    with upgrading(release / filed_reports.DATABASE, databases, monkeypatch) as engine:
        yield engine


@contextmanager
def upgrading(dump, databases, monkeypatch):
    """A release's database, moved to this server and upgraded as the manual says."""
    name = databases.create()
    url = databases.url(name)
    for variable, value in filed_reports.variables(url).items():
        monkeypatch.setenv(variable, value)
    filed_reports.restore_database(url, filed_reports.load(dump))
    filed_reports.holdfast("migrate", "--finalize", "--one-operator")
    filed_reports.holdfast("recover", "rebuild-rollup", "--why", "moved")
    with database_engine(url) as engine:
        yield engine
    databases.drop(name)


def differences(then, now, place):
    """Yield what has changed in a value of JSON. An object may gain fields."""
    if isinstance(then, dict) and isinstance(now, dict):
        for name in [*then, *(ADDED_FIGURES & now.keys() - then.keys())]:
            yield from differences(then.get(name, 0), now.get(name), f"{place}, {name}")
    elif isinstance(then, list) and isinstance(now, list):
        for number, (item, other) in enumerate(zip(then, now, strict=False), start=1):
            yield from differences(item, other, f"{place}, item {number}")
        if len(then) != len(now):
            yield f"{place}: had {len(then)} items, and has {len(now)}"
    elif then != now:
        yield f"{place}: was {then!r}, and is {now!r}"


def csv_differences(then, now, place):
    """Yield what has changed in the rows of a CSV file. It may gain columns after the last."""
    if now[0][: len(then[0])] != then[0]:
        yield f"{place}: had the columns {then[0]}, and has {now[0]}"
        return
    added = ADDED_FIGURES - {*then[0]}

    def records(header, *rows):
        cells = [zip(header, row, strict=True) for row in rows]
        return [{name: float(cell or 0) if name in added else cell for name, cell in row} for row in cells]

    yield from differences(records(*then), records(*now), place)


def test_oldest_recorded_reports_are_those_of_version_0_7_1():
    assert RELEASES[0].name == "release_0_7_1"


def test_recorded_months_have_every_posting_kind_of_their_release(filed):
    assert filed_reports.posting_kinds(filed["reports"]) == {*filed["posting_kinds"]}


@pytest.mark.matrix(keep=2)
def test_reports_of_closed_periods_keep_their_values_and_columns_after_an_upgrade(filed, upgraded):
    changed = []
    columns = set()
    for name, then in filed["reports"].items():
        compare = csv_differences if isinstance(then, list) else differences
        now = filed_reports.read_report(upgraded, name)
        changed += compare(then, now, name)
        columns.update(now[0] if isinstance(now, list) else ())
    assert not changed, "\n".join(changed[:40])
    assert columns >= ADDED_FIGURES, "no report has this figure, so nothing has checked it"


@pytest.mark.matrix(keep=2)
def test_adjusted_journals_add_up_to_the_filed_trial_balances(filed, upgraded):
    def add(balances, header, *rows):
        for row in (dict(zip(header, row, strict=True)) for row in rows):
            balances[row["shop"], row["account"], row["currency"]] += Decimal(row["debit"]) - Decimal(
                row["credit"]
            )
        return {key: amount for key, amount in balances.items() if amount}

    reports = filed["reports"]
    books = Counter()
    journals = [name for name in reports if name.startswith("holdfast report journal --from")]
    assert len(journals) > 1
    for name in journals:
        imported = add(books, *filed_reports.read_report(upgraded, f"{name} --adjustments"))
        end = name.split()[-1]
        last_day = datetime.fromisoformat(end) - timedelta(days=1)
        by_bank = reports[f"holdfast report trial-balance --bank-day {last_day:%Y-%m-%d} --net-chargebacks"]
        assert imported == add(Counter(), *by_bank), name


@pytest.mark.matrix(keep=2)
def test_recorded_cart_takes_a_further_loss(upgraded):
    """Its 60.00 of hana were charged back, assigned and returned. The assignment still stands."""
    harness = Harness(upgraded)
    [cart] = harness.execute("""
        SELECT p.* FROM payments AS p JOIN losses USING (shop_id, order_id) WHERE loss_id = 'dp_1'
    """)
    shop = CardShop.__new__(CardShop)
    vars(shop).update(harness=harness, id=cart.shop_id, provider=cart.provider, currency="EUR", on_entries={})
    order = dict(cart._mapping)
    before = [shop.has("hana"), shop.has("jules")]

    def losses():
        return [before[0] - shop.has("hana"), before[1] - shop.has("jules")]

    shop.settle(line("chargeback", order, -6_000), line("refund", order, -1_000))
    assert losses() == [5_400, 0]
    shop.assign(order, "re_2", {"jules": 1_000})
    assert losses() == [5_400, 900]
    assert "card_losses_count_once" not in audit_findings(upgraded)
    harness.close()


def as_records(table):
    header, *rows = table
    return [dict(zip(header, row, strict=True)) for row in rows]


@pytest.mark.matrix(keep=2)
def test_months_on_a_page_agree_with_the_filed_reports(filed, upgraded):
    reports = filed["reports"]
    journals = [name for name in reports if name.startswith("holdfast report journal --from")]
    sellers = [row for name in reports if name.endswith("--by month") for row in as_records(reports[name])]
    previous_trial_balance = []
    for name in journals:
        last_day = datetime.fromisoformat(name.split()[-1]) - timedelta(days=1)
        month = as_records(filed_reports.read_report(upgraded, f"holdfast report month {last_day:%Y-%m}"))
        by_bank = f"holdfast report trial-balance --bank-day {last_day:%Y-%m-%d} --net-chargebacks"
        trial_balance = as_records(reports[by_bank])
        adjusted_journal = as_records(filed_reports.read_report(upgraded, f"{name} --adjustments"))
        booked = [row for row in month if not row["key"].startswith("adjustment")]
        assert months.posting_sums(booked) == months.journal_sums(as_records(reports[name]))
        months.assert_agrees(month, adjusted_journal, previous_trial_balance, trial_balance)
        previous_trial_balance = trial_balance
        sold = [row for row in sellers if int(row["month"]) == last_day.month]
        assert months.total(month, "commission") == sum(Decimal(row["fees"]) for row in sold)


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("folder", WITH_DAILY_CHECKS, ids=lambda folder: folder.name)
def test_daily_safeguarding_and_reconciliation_figures_are_unchanged_by_an_upgrade(
    folder, databases, monkeypatch
):
    printed = filed_reports.load(folder / daily_checks.CHECKS)
    changed = []
    assert {report["exit_code"] for report in printed.values()} == {0, 1}
    with upgrading(folder / daily_checks.DATABASE, databases, monkeypatch):
        for command, then in printed.items():
            changed += differences(then, daily_checks.run_check(command), command)
    assert not changed, "\n".join(changed[:40])
