"""SQL for what an open replay holds back. `workers/recovery/replay/` runs the replay."""

from datetime import datetime

from sqlalchemy import Connection, text


def is_replay_open(connection: Connection) -> bool:
    return bool(
        connection.execute(text("SELECT EXISTS (SELECT FROM replays WHERE state <> 'finished')")).scalar_one()
    )


def find_release_limit(connection: Connection) -> datetime | None:
    """
    Return the latest due time of holds that may be released now; None if there is no limit.

    A dispute or refund lost in a restore must find the same hold as it did the first time. So during the
    in-order pass, releases advance only as far as the replay has.
    """
    return connection.execute(
        text("SELECT reached_at FROM replays WHERE state IN ('asked', 'in_order')")
    ).scalar_one_or_none()


def waits_for_replay(attempt: str) -> str:
    """
    Return the SQL condition that the password attempt with this alias waits until the open replay ends.

    That applies to withdrawals which arrived after the data loss. They could take the money of a lost
    withdrawal that the bank has paid, and their password checks would delay each window of the replay.
    """
    return f"""({attempt}.purpose = 'withdrawal' AND {attempt}.state = 'waiting' AND NOT {attempt}.is_replayed
        AND EXISTS (SELECT FROM replays WHERE state <> 'finished' AND since < {attempt}.requested_at))"""
