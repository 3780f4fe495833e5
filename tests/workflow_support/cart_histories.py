"""
Random histories of a cart's card losses, and what plain arithmetic says of them.

Each incident concerns a part of one seller's items. Its declaration, its notices and its lines are separate
facts, which may arrive in any order. Nothing here knows how Holdfast matches them.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

SPLITS = {"A": 120_00, "B": 80_00, "C": 50_00}
AMOUNTS = (10_00, 20_00, 7_31, 13_07)


class Declaration(NamedTuple):
    is_resolution: bool
    seller: str
    amount: int


class Notice(NamedTuple):
    case_id: str
    state: str
    amount: int
    seller: str
    is_named: bool
    # What the provider has given back of a lost dispute.
    returned: int = 0


class Line(NamedTuple):
    kind: str
    amount: int


@dataclass
class Incident:
    kind: str
    seller: str
    # What the buyer has in the end, and the most that the provider deducts meanwhile.
    lost: int
    at_risk: int
    # Each list is in the provider's order.
    facts: list[list] = field(default_factory=list)
    has_notices: bool = False


KINDS = (
    "requested", "requested in parts", "short capture", "resolved and refunded", "resolved and charged back",
    "failed and charged back", "dashboard refund", "refund in parts", "failed refund", "lost", "won",
    "partly won",
)  # fmt: skip


def _draw_incident(chance, number, kind, seller, amount):
    third = amount // 3
    refund, chargeback = Line("refund", amount), Line("chargeback", amount)
    failed = [refund, Line("refund_reversal", amount)]
    in_parts = [("refund refunded", part, [Line("refund", part)]) for part in (third, amount - third)]
    refunded = ("refund refunded", amount, [refund])
    lost = ("dispute lost", amount, [chargeback])
    # Whether the shop declares it as a resolution, each case with its lines, and what the buyer keeps.
    is_resolution, cases, kept = {
        "requested": (False, [refunded], amount),
        "requested in parts": (False, in_parts, amount),
        "short capture": (False, [], amount),
        "resolved and refunded": (True, [refunded], amount),
        "resolved and charged back": (True, [lost], amount),
        "failed and charged back": (False, [("refund failed", amount, failed), lost], amount),
        "dashboard refund": (None, [refunded], amount),
        "refund in parts": (None, in_parts, amount),
        "failed refund": (None, [("refund failed", amount, failed)], 0),
        "lost": (None, [lost], amount),
        "won": (None, [("dispute won", amount, [chargeback, Line("chargeback_reversal", amount)])], 0),
        "partly won": (
            None,
            [("dispute lost", amount, [chargeback, Line("chargeback_reversal", third)])],
            amount - third,
        ),
    }[kind]
    at_risk = max(amount, sum(case_amount for _, case_amount, _ in cases))
    incident = Incident(kind, seller, lost=kept, at_risk=at_risk)
    if is_resolution is not None:
        incident.facts.append([Declaration(is_resolution, seller, amount)])
    incident.has_notices = bool(cases) and chance.random() < 0.8
    if kind in {"failed and charged back", "partly won"}:
        # Without their notices, these could be other incidents.
        incident.has_notices = True
    is_named = chance.random() < 0.5
    returned = third if kind == "partly won" else 0
    for place, (state, case_amount, lines) in enumerate(cases):
        incident.facts.append(lines)
        if incident.has_notices:
            notice = Notice(f"case-{number}-{place}", state, case_amount, seller, is_named, returned)
            incident.facts.append([notice])
    return incident


class History:
    def __init__(self, chance):
        self.incidents = []
        untouched = dict(SPLITS)
        for number, kind in enumerate(chance.choices(KINDS, k=chance.randint(1, 4))):
            seller = chance.choice(list(SPLITS))
            incident = _draw_incident(chance, number, kind, seller, chance.choice(AMOUNTS))
            if incident.at_risk < untouched[seller]:
                untouched[seller] -= incident.at_risk
                self.incidents.append(incident)
        short = [incident for incident in self.incidents if incident.kind == "short capture"]
        self.surplus = 0 if short or chance.random() < 0.8 else 3_50
        self.captured = sum(SPLITS.values()) + self.surplus - sum(incident.lost for incident in short)

        # A short capture pays the order only with its request.
        self.first_facts = [incident.facts[0][0] for incident in short]
        queues = [
            list(facts) for incident in self.incidents if incident not in short for facts in incident.facts
        ]
        if self.surplus:
            queues.append([Line("refund", self.surplus)])
        self.facts = []
        while queues := [queue for queue in queues if queue]:
            self.facts.append(chance.choice(queues).pop(0))

    def _sum(self, name):
        return sum(
            (Counter({incident.seller: getattr(incident, name)}) for incident in self.incidents), Counter()
        )

    @property
    def least_left(self):
        """What each seller has if all of their own incidents are deducted at once."""
        return {seller: split - self._sum("at_risk")[seller] for seller, split in SPLITS.items()}

    @property
    def left_in_the_end(self):
        return {seller: split - self._sum("lost")[seller] for seller, split in SPLITS.items()}

    @property
    def notices(self):
        return [fact for fact in self.facts if isinstance(fact, Notice)]

    @property
    def is_fully_reported(self):
        return all(incident.has_notices for incident in self.incidents)

    def __repr__(self):
        incidents = [(incident.kind, incident.seller) for incident in self.incidents]
        return f"{incidents} {self.captured} {self.facts}"
