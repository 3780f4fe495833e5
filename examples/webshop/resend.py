"""
Sends the outbox again after Holdfast was restored from a backup: `python -m examples.webshop.resend SINCE`.

Events go in the order in which Holdfast first answered them, each with its original id and after the answer
to the one before. So a refund never precedes its order, and what Holdfast still has takes no second effect.
"""

import argparse
import os
import sys
from datetime import datetime

from sqlalchemy import Engine, Row

from examples.webshop.database import connect, outbox
from examples.webshop.outbox import ACCEPTED, time_of
from holdfast_client import HoldfastError, InvalidData, Publisher, Rejected


def list_events(engine: Engine, since: datetime) -> list[Row]:
    """
    Return the events that were accepted since then, and after them those without an answer, orders first.

    A rejected one is left out. The restored Holdfast could accept it, such as a complaint that had come after
    the release, and nobody here would ever resolve that.
    """
    accepted = outbox.select().filter_by(answer=ACCEPTED).where(outbox.c.answered_at >= since.timestamp())
    unanswered = outbox.select().filter_by(answer=None)
    with engine.connect() as db:
        # Read first, so that an event which is answered meanwhile is in both lists, and never in neither.
        last = db.execute(unanswered.order_by(outbox.c.type != "order.paid", outbox.c.send_at)).all()
        first = db.execute(accepted.order_by(outbox.c.answered_at)).all()
    return [*first, *last]


def resend(engine: Engine, publisher: Publisher, events: list[Row]) -> list[str]:
    """Send these events; describe each one that Holdfast had accepted before, and now rejects."""
    problems = []
    for event in events:
        try:
            answer = publisher.request(event.type, event.data, event_id=event.event_id)
        except (Rejected, InvalidData) as error:
            if event.answer == ACCEPTED:
                problems.append(f"{event.key} was accepted, and is now refused: {error}")
            continue
        # A lost event is booked anew, so the next restore could lose it again.
        with engine.begin() as db:
            db.execute(outbox.update().filter_by(event_id=event.event_id).values(answered_at=time_of(answer)))
    return problems


def read_time(text: str) -> datetime:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise argparse.ArgumentTypeError("must be a time with its zone, such as 2026-11-22T14:05:00Z")
    return moment


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m examples.webshop.resend")
    parser.add_argument("since", type=read_time, help="the time that Holdfast's operators give you")
    since = parser.parse_args().since
    engine = connect()
    events = list_events(engine, since)
    try:
        with Publisher.from_file(os.environ["SHOP_FILE"]) as publisher:
            problems = resend(engine, publisher, events)
    except (HoldfastError, ValueError) as error:
        sys.exit(f"Not all events are sent: {error}\nRun this again before the operators resume releases.")
    sys.stdout.write(f"{len(events)} events are sent again, and answered\n")
    if problems:
        sys.exit("\n".join([*problems, "Show these to the operators before they resume releases."]))


if __name__ == "__main__":
    main()
