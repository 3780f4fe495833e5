"""The conditions on which the connector starts with `bank.by_hand`."""

from sqlalchemy import Connection

from banks.iso20022.formats.own_ids import file_ids_in
from banks.iso20022.profile import Profile
from banks.startup_errors import CannotStart
from infra.postgres.deployment import Gate


def check_start_by_hand(connection: Connection, profile: Profile) -> None:
    """Raise `CannotStart` if the profile asks for banking by hand, and that is not safe yet."""
    if not profile.bank.by_hand:
        return
    if not Gate.RELEASE_0_12.is_open(connection):
        raise CannotStart(
            "bank.by_hand: a connector of the previous release would not know who has a file: upgrade all"
            " processes without this key, run `holdfast migrate --finalize`, and then set it"
        )
    out = profile.folders.out
    names = [path.name for path in out.iterdir()] if out.is_dir() else []
    if waiting := sorted(name for name in names if file_ids_in(name.upper())):
        raise CannotStart(
            f"bank.by_hand: {out} holds the payment file {waiting[0]}, which a bank's client could still"
            " send: run without this key until the client has collected it, or operators have cancelled it"
            " with `holdfast bank files resolve`; delete a `.part` file only once its file is resolved"
        )
