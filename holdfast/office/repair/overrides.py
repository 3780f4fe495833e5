"""
The findings that operators must override to resume payouts after a data loss, and their risks: pure rules.

An override names a kind with its current count, so that a script or an old command line cannot accept a
finding that nobody has seen.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from workers.recovery.decisions import Decision, DiscrepancyKind, concerns_payouts

SILENT_BANK: Final = "bank"

# Every kind that can be overridden.
RISKS: Final[Mapping[str, str]] = {
    DiscrepancyKind.OTHER_SERVER: "balances can be wrong, so sellers can withdraw more than they have",
    DiscrepancyKind.UNKNOWN_TO_US: "the bank has paid money that can be withdrawn or refunded a second time",
    DiscrepancyKind.UNKNOWN_TO_BANK: "a payee whom the books show as paid may have got nothing",
    DiscrepancyKind.OTHER_AMOUNT: "a payee has got more or less than the books show",
    DiscrepancyKind.OTHER_END: "the books have the wrong outcome, so a payee is paid twice or never",
    DiscrepancyKind.PAID_THOUGH_REFUSED: "the bank has paid a refused request, whose money can leave again",
    DiscrepancyKind.DEBIT_WITHOUT_PAYMENT: "the debit may be a lost payment, which would be sent again",
    DiscrepancyKind.OTHER_ACCOUNT: "the payee of the lost payment can be paid a second time",
    DiscrepancyKind.NOT_COMPARED: "a payment that went to another account may count as this transfer",
    DiscrepancyKind.EVENT_DISPLACED: "a request stays lost, so money can leave twice or go to a thief",
    DiscrepancyKind.PASSKEY_NOT_RESTORED: "whoever has the shop's key can redirect that seller's money",
    DiscrepancyKind.DECISION_LOST: "sellers get money that the buyer was refunded, or the shop decides anew",
    DiscrepancyKind.DECISION_OVERTAKEN: "a seller and the buyer can both be paid the same money",
    DiscrepancyKind.NOT_VERIFIED: "displaced events go unnoticed, so money can leave twice or go to a thief",
}
_RISK_OF_SILENT_BANK: Final = "any payment that the database has lost can be paid a second time"


def read_override(text: str) -> str:
    """Validate `KIND=COUNT` or `bank`, and return it as `check_overrides` spells it."""
    if text == SILENT_BANK:
        return text
    kind, _, count = text.partition("=")
    if kind == DiscrepancyKind.IN_DOUBT:
        raise ValueError(
            f"{kind} cannot be overridden: confirm the bank's list with `holdfast bank files confirm`"
        )
    if kind == DiscrepancyKind.CREDIT_WITHOUT_ORDER:
        raise ValueError(f"{kind} needs no override: remove that option")
    if kind not in RISKS or not count.isdecimal():
        raise ValueError(
            "must be `bank`, or a problem with its count, such as"
            f" {DiscrepancyKind.UNKNOWN_TO_US}=1: see `holdfast recover report`"
        )
    return f"{kind}={int(count)}"


def check_overrides(
    given: Collection[str], findings: Sequence[Decision], bank_error: str | None
) -> str | None:
    """
    Return why payouts cannot resume, or None if the overrides name exactly what was found.

    `findings` must not contain payments in doubt. `bank_error` is why the bank's transfers were not compared.
    """
    counts = Counter(finding.what for finding in findings if concerns_payouts(finding))
    required = {f"{kind}={count}": f"{count} {kind}: {RISKS[kind]}" for kind, count in sorted(counts.items())}
    if bank_error is not None:
        required[SILENT_BANK] = f"The bank did not answer ({bank_error}): {_RISK_OF_SILENT_BANK}"
    if required.keys() == set(given):
        return None
    sentences = []
    if outdated := sorted(set(given) - required.keys()):
        sentences.append(f"{_as_options(outdated)} does not match the current findings")
    if required:
        sentences += required.values()
        sentences.append(
            "Resolve what `holdfast recover report` lists, or accept these risks with"
            f" {_as_options(required)}"
        )
    else:
        sentences.append("Nothing needs an override: repeat the command without it")
    return ". ".join(sentences)


def _as_options(overrides: Collection[str]) -> str:
    options = " ".join(f"--override {override}" for override in overrides)
    return f"`{options}`"
