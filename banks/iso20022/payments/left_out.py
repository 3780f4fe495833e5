"""Pure rules for a payment file of which the signer has left out some payments; amounts are minor units."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

# The search for equal sums is exponential. With so many sums, two choices that share one are the rule.
_MAX_ADDITIONS: Final = 1_000_000


def pair_debits(payments: Mapping[str, int], debits: Mapping[str, int]) -> dict[str, list[str]] | None:
    """
    Return the payments that each debit has paid; None unless the debits pay exactly these payments.

    Payments of 20.00 and 40.00 are paid by one debit of 60.00, or by one debit of each amount.
    """
    if len(debits) == 1 and sum(debits.values()) == sum(payments.values()):
        return {line: sorted(payments) for line in debits}
    if Counter(debits.values()) != Counter(payments.values()):
        return None
    lines = sorted(debits, key=lambda line: (debits[line], line))
    ids = sorted(payments, key=lambda payment: (payments[payment], payment))
    return {line: [payment] for line, payment in zip(lines, ids, strict=True)}


def choose_by_amount(payments: Mapping[str, int], debits: Mapping[str, int]) -> dict[str, int]:
    """Return the debits that equal the payments' total or, without any, those that equal one payment."""
    total_minor = sum(payments.values())
    whole = {line: amount_minor for line, amount_minor in debits.items() if amount_minor == total_minor}
    amounts_minor = set(payments.values())
    return whole or {
        line: debit_minor for line, debit_minor in debits.items() if debit_minor in amounts_minor
    }


def may_be_another_choice(left_out: Sequence[int], paid: Sequence[int]) -> bool:
    """
    Whether leaving out other payments gives the same debit; true also if there are too many choices to try.

    Of 10.00, 20.00 and 30.00, a debit of 30.00 has paid either the first two or the last.
    """
    most_minor = min(sum(left_out), sum(paid))
    left_out_sums = _find_sums(left_out, most_minor)
    paid_sums = _find_sums(paid, most_minor)
    if left_out_sums is None or paid_sums is None:
        return True
    return not left_out_sums.isdisjoint(paid_sums)


def _find_sums(amounts: Iterable[int], most_minor: int) -> set[int] | None:
    """Return each sum of one or more amounts, up to a limit; None if that takes too long."""
    sums = {0}
    additions = 0
    for amount_minor in amounts:
        if amount_minor > most_minor:
            continue
        additions += len(sums)
        if additions > _MAX_ADDITIONS:
            return None
        sums |= {sum_minor + amount_minor for sum_minor in sums if sum_minor + amount_minor <= most_minor}
    return sums - {0}
