"""The condition on which the connector starts with `bank.by_hand`."""

from banks.iso20022.formats.own_ids import file_ids_in
from banks.iso20022.profile import Profile
from banks.startup_errors import CannotStart


def check_start_by_hand(profile: Profile) -> None:
    """Raise `CannotStart` if the profile asks for banking by hand, and that is not safe yet."""
    if not profile.bank.by_hand:
        return
    out = profile.folders.out
    names = [path.name for path in out.iterdir()] if out.is_dir() else []
    if waiting := sorted(name for name in names if file_ids_in(name.upper())):
        raise CannotStart(
            f"bank.by_hand: {out} holds the payment file {waiting[0]}, which a bank's client could still"
            " send: run without this key until the client has collected it, or operators have cancelled it"
            " with `holdfast bank files resolve`; delete a `.part` file only once its file is resolved"
        )
