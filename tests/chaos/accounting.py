"""Account for each event that was sent. Pure functions, so that tests can show the checks fail."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum


class Fate(StrEnum):
    """Where an event may end. Every confirmed one is in exactly one of these."""

    APPLIED = "applied"
    REJECTED = "rejected"
    QUARANTINED = "quarantined"
    QUEUED = "still queued"


@dataclass(slots=True)
class SentMessage:
    """One event; how often it was sent, and how often the broker confirmed it."""

    event_id: str
    # The fates that it may have: a forgery that was applied is worse than one that was lost.
    may_become: frozenset[Fate]
    attempts: int = 0
    confirmed: int = 0


@dataclass(frozen=True, slots=True)
class Release:
    """One hold that was released, and the earliest moment at which it might have been."""

    hold_id: str
    not_before: datetime
    released_at: datetime


@dataclass(frozen=True, slots=True)
class Findings:
    """
    What was found out when everything had come to rest.

    `effects` counts, per business key and kind, how often something that may happen once has happened;
    `events_written` are the answers that are committed, `events_received` those that reached the shop, with
    the moment at which each came about. `forgotten` are the stretches of time that a database has forgotten.
    """

    fates: Mapping[Fate, Collection[str]]
    effects: Mapping[str, int]
    releases: Sequence[Release]
    events_written: Collection[str] = frozenset()
    events_received: Mapping[str, datetime] = field(default_factory=dict)
    forgotten: Sequence[tuple[datetime, datetime]] = ()
    # Sentences of the audit, of the second accountant and of the comparison with the bank.
    contradictions: Sequence[str] = ()


@dataclass(slots=True)
class Account:
    """The result: counts of events, and what is wrong, item by item."""

    attempted: int = 0
    sent: int = 0
    confirmed: int = 0
    by_fate: dict[Fate, int] = field(default_factory=dict)
    forgotten: int = 0
    lost: list[str] = field(default_factory=list)
    duplicated: list[str] = field(default_factory=list)
    early: list[str] = field(default_factory=list)
    wrong_outcomes: list[str] = field(default_factory=list)
    contradictions: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        """Nothing lost, nothing twice, nothing early; and nothing else that contradicts the books."""
        return not (self.lost or self.duplicated or self.early or self.wrong_outcomes or self.contradictions)


def account_for(said: Sequence[SentMessage], found: Findings) -> Account:
    """
    Say what became of every event that was said.

    Lost is a confirmed event without a fate, and a committed answer that the shop never heard. Duplicated is
    an event with two fates, an effect that happened twice, and an answer that nobody committed. An event
    that was never confirmed may have arrived or not; what it then did counts like any other.

    After a loss this alone may differ: an answer of the stretch of time that is forgotten was heard, and is
    no longer in the books under the same id. What it told of has happened again, or was never told twice.
    """
    account = Account(contradictions=list(found.contradictions))
    account.by_fate = dict.fromkeys(Fate, 0)
    for message in said:
        fates = [fate for fate in Fate if message.event_id in found.fates.get(fate, ())]
        account.attempted += 1
        account.sent += message.attempts
        if len(fates) > 1:
            account.duplicated.append(f"event {message.event_id} is {' and '.join(fates)}")
        if fates and not set(fates) <= message.may_become | {Fate.QUEUED}:
            account.wrong_outcomes.append(f"event {message.event_id} is {' and '.join(fates)}")
        if not message.confirmed:
            continue
        account.confirmed += 1
        if fates:
            account.by_fate[fates[0]] += 1
        else:
            account.lost.append(
                f"event {message.event_id}, confirmed {message.confirmed} times, left no trace"
            )
    account.lost += [
        f"answer {event_id} was committed and never received"
        for event_id in sorted(set(found.events_written) - set(found.events_received))
    ]
    vanished = vanished_answers(found.events_received, found.events_written, found.forgotten)
    account.forgotten = len(vanished)
    account.duplicated += [
        f"answer {event_id} was received and is not stored"
        for event_id in sorted(set(found.events_received) - set(found.events_written) - vanished)
    ]
    account.duplicated += [
        f"{effect} happened {times} times" for effect, times in sorted(found.effects.items()) if times > 1
    ]
    account.early += [
        f"hold {release.hold_id} left {release.not_before - release.released_at} early"
        for release in found.releases
        if release.released_at < release.not_before
    ]
    return account


def vanished_answers(
    heard: Mapping[str, datetime], written: Collection[str], forgotten: Sequence[tuple[datetime, datetime]]
) -> set[str]:
    """Return the answers that were heard, are in no table, and came about in a time that is forgotten."""
    return {
        event_id
        for event_id, at in heard.items()
        if event_id not in written and any(since <= at <= until for since, until in forgotten)
    }


def summary(account: Account) -> str:
    """Return the figures, one a line; what is wrong follows, item by item, the first twenty of each."""
    figures: dict[str, int] = {
        "attempted": account.attempted,
        "confirmed": account.confirmed,
        **{fate.value: count for fate, count in account.by_fate.items()},
        "lost in failover": account.forgotten,
        "lost": len(account.lost),
        "duplicated": len(account.duplicated),
        "early": len(account.early),
        "wrong outcome": len(account.wrong_outcomes),
        "contradictions": len(account.contradictions),
    }
    lines = [f"  {name:<16} {count:>7,}" for name, count in figures.items()]
    for items in (
        account.lost,
        account.duplicated,
        account.early,
        account.wrong_outcomes,
        account.contradictions,
    ):
        lines += [f"    {item}" for item in items[:20]]
    return "\n".join(lines)
