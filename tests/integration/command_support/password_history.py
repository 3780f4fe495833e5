"""Password changes and resets for the history that exercises every audit check."""

from sqlalchemy import text

from tests.workflow_support.events import PASSWORD, SellersPlatform, fresh
from tests.workflow_support.harness import Harness
from workers.payout.identity.passwords.reset_store import find_reset, open_reset, propose_reset


def add_password_changes(harness: Harness, platform: SellersPlatform) -> None:
    """Change one password with the old one, reset one through two operators, and leave a third reset open."""
    by_the_old, by_operators, open_ = (harness.a_seller(platform) for _ in range(3))
    harness.send_seller_requests(platform.changes_password(by_the_old, old=PASSWORD, new="the next one"))
    for seller in (by_operators, open_):
        event_id = fresh("e")
        harness.send_seller_requests(platform.enrols(seller, password="the next one", event_id=event_id))
        with harness.engine.begin() as connection:
            now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
            propose_reset(
                connection, platform.shop, seller, event_id, by="ada", why="", identity_check=None, now=now
            )
            reset = find_reset(connection, platform.shop, event_id)
            assert reset is not None
            open_reset(
                connection,
                platform.shop,
                seller,
                reset.reset_id,
                by="bob",
                why="",
                identity_check=None,
                now=now,
            )
    harness.send_seller_requests(platform.enrols(by_operators, password="the next one"))
