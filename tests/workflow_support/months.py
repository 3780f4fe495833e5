"""Plain sums that compare the month on a page with the journal and the trial balance, as rows of CSV."""

from collections import Counter
from decimal import Decimal

_OWN_ACCOUNTS = ("fees", "income", "costs", "own_money")


def total(month, key):
    return sum(Decimal(row["amount"]) for row in month if row["key"] == key)


def posting_sums(month):
    """Return the count and the sum of each row of postings."""
    sums = {}
    for row in month:
        if row["section"] == "posting":
            kind = row["key"].partition(":")[0]
            key = (row["shop"], row["currency"], kind, row["debit_account"], row["credit_account"])
            assert key not in sums
            sums[key] = (int(row["count"]), Decimal(row["amount"]))
    return sums


def journal_sums(journal):
    """Return what `posting_sums` must return for this journal."""
    sums = {}
    for row in journal:
        if Decimal(row["debit"]):
            key = (row["shop"], row["currency"], row["kind"], row["account"], row["counter_account"])
            count, amount = sums.get(key, (0, 0))
            sums[key] = (count + 1, amount + Decimal(row["debit"]))
    return sums


def _by_shop(amounts):
    sums = Counter()
    for row, amount in amounts:
        sums[row["shop"], row["currency"]] += amount
    return {key: amount for key, amount in sums.items() if amount}


def _amounts(rows):
    return _by_shop((row, Decimal(row["amount"])) for row in rows)


def _balances(trial_balance, accounts):
    rows = [row for row in trial_balance if row["account"] in accounts]
    return _by_shop((row, Decimal(row["credit"]) - Decimal(row["debit"])) for row in rows)


def _assert_walk(rows, prefix, opening, closing):
    closing_key = f"{prefix}closing"
    assert _amounts(row for row in rows if row["key"] == f"{prefix}opening") == opening
    assert _amounts(row for row in rows if row["key"] == closing_key) == closing
    assert _amounts(row for row in rows if row["key"] != closing_key) == closing


def assert_agrees(month, adjusted_journal, previous_trial_balance, trial_balance):
    assert posting_sums(month) == journal_sums(adjusted_journal)
    own = [row for row in month if row["section"] in {"balance", "income", "cost", "transfer"}]
    recovered = [row for row in month if row["section"] == "recovered"]
    for rows, prefix, accounts in ((own, "", _OWN_ACCOUNTS), (recovered, "recovered_", ["recovered"])):
        opening = _balances(previous_trial_balance, accounts)
        _assert_walk(rows, prefix, opening, _balances(trial_balance, accounts))
    statuses = {(row["currency"], row["status"]) for row in (*adjusted_journal, *trial_balance)}
    assert {(row["currency"], row["status"]) for row in month} == statuses
