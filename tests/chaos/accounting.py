"""Account for each event that was sent. Pure functions, so that tests can show the checks fail."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum


class Fate(StrEnum):
    """The possible outcomes of an event. Every confirmed event has exactly one."""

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
    The final state of a run, collected once the system is idle.

    `effects` counts, by business key and kind, each effect that may happen only once. `events_written` are
    the committed answers, and `events_received` those that reached the shop, with the time at which each
    occurred. `loss_windows` are the periods whose commits a failover lost.
    """

    fates: Mapping[Fate, Collection[str]]
    effects: Mapping[str, int]
    releases: Sequence[Release]
    events_written: Collection[str] = frozenset()
    events_received: Mapping[str, datetime] = field(default_factory=dict)
    loss_windows: Sequence[tuple[datetime, datetime]] = ()
    # Findings of the audit, of the independent ledger check and of the comparison with the bank.
    contradictions: Sequence[str] = ()


@dataclass(slots=True)
class Account:
    """The result: counts of events, and what is wrong, item by item."""

    attempted: int = 0
    sent: int = 0
    confirmed: int = 0
    by_fate: dict[Fate, int] = field(default_factory=dict)
    lost_in_failover: int = 0
    lost: list[str] = field(default_factory=list)
    duplicated: list[str] = field(default_factory=list)
    early: list[str] = field(default_factory=list)
    wrong_outcomes: list[str] = field(default_factory=list)
    contradictions: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        """Whether nothing was lost, duplicated or released early, and nothing contradicts the ledger."""
        return not (self.lost or self.duplicated or self.early or self.wrong_outcomes or self.contradictions)


def account_for(sent_events: Sequence[SentMessage], found: Findings) -> Account:
    """
    Determine the outcome of every event that was sent.

    Lost: a confirmed event without a fate, or a committed answer that the shop never received. Duplicated: an
    event with two fates, an effect that happened twice, or an answer that was never committed. An unconfirmed
    event may or may not have arrived; if it did, its effects are checked like any other's.

    Data loss allows one exception: an answer from a loss window may have been received and yet not be stored
    under the same id. Its effect has then been redone, or was never reported twice.
    """
    account = Account(contradictions=list(found.contradictions))
    account.by_fate = dict.fromkeys(Fate, 0)
    for message in sent_events:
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
    vanished = vanished_answers(found.events_received, found.events_written, found.loss_windows)
    account.lost_in_failover = len(vanished)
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
    received_events: Mapping[str, datetime],
    written: Collection[str],
    loss_windows: Sequence[tuple[datetime, datetime]],
) -> set[str]:
    """Return the answers that were received, are not stored, and occurred within a loss window."""
    return {
        event_id
        for event_id, at in received_events.items()
        if event_id not in written and any(since <= at <= until for since, until in loss_windows)
    }


def summary(account: Account) -> str:
    """Format the counts, one a line, followed by the first twenty problems of each kind."""
    figures: dict[str, int] = {
        "attempted": account.attempted,
        "confirmed": account.confirmed,
        **{fate.value: count for fate, count in account.by_fate.items()},
        "lost in failover": account.lost_in_failover,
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
