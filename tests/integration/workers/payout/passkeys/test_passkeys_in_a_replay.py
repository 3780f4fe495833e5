"""A restore takes no passkey away, and a replay applies the shop's term as it was at first."""

import json

import pytest

from tests.integration.workers.payout.passkeys.guarded_seller import NEW, REQUIRED
from tests.integration.workers.payout.passwords.replay_steps import poll, replay, replaying, send
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, fresh
from tests.workflow_support.links import by_agent, link_requested
from tests.workflow_support.passkeys import Device
from workers.recovery.replay.lost_passkeys import find_sellers_at_risk


@pytest.fixture(autouse=True)
def _no_recovery_is_left(shop):
    yield
    shop.harness.execute("DELETE FROM replays")
    shop.harness.execute("DELETE FROM forgotten")


def lose_actions(shop, actions):
    """Record the open replay's data loss, with operators' lost actions on this shop; None if unknown."""
    listed = [{"action": one, "subject": shop.shop} for one in actions or ()]
    listed.append({"action": "passkeys_required", "subject": "another-shop"})
    shop.harness.execute(
        """
        INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, server, actions)
        SELECT gen_random_uuid(), since, since, '{}', CAST(:actions AS jsonb) FROM replays
        """,
        actions=None if actions is None else json.dumps(listed),
    )


@pytest.mark.parametrize("lost_actions", [[], ["passkeys_required"], None], ids=str)
def test_a_thief_overtakes_no_lost_registration(shop, lost_actions):
    if lost_actions == []:
        shop.set_term()
    lost = [shop.platform.sets_passkey("ada", shop.phone), shop.adds("d-3", signed_by=shop.phone)]
    with replaying(shop.harness):
        lose_actions(shop, lost_actions)
        send(shop.harness, *(stolen := shop.changes()))
        replay(shop.harness, *lost)
    shop.harness.execute("DELETE FROM forgotten")
    poll(shop.harness)
    assert [shop.outcome(one) for one in lost] == ["passkey_set", "destination_added"]
    assert {shop.outcome(one) for one in stolen} == {REQUIRED}
    assert shop.try_withdrawal() is None


@pytest.mark.parametrize(
    ("was_on", "lost_actions", "is_on", "without_passkey", "with_passkey"),
    [
        (False, [], False, "enrolled", "invalid_data"),
        (True, [], True, REQUIRED, "enrolled"),
        (False, [], True, "enrolled", "enrolled"),
        (True, [], False, "enrolled", "enrolled"),
        (True, ["passkey_requirement_ended"], True, "enrolled", "enrolled"),
    ],
)
def test_the_term_refuses_a_replayed_enrolment_only_if_it_has_not_changed(
    shop, *, was_on, lost_actions, is_on, without_passkey, with_passkey
):
    shop.set_term(on=was_on)
    lost = [shop.platform.enrols("bo"), shop.platform.enrols("cy", registers=Device())]
    with replaying(shop.harness):
        lose_actions(shop, lost_actions)
        shop.set_term(on=is_on)
        replay(shop.harness, *lost)
    assert [shop.outcome(one) for one in lost] == [without_passkey, with_passkey]


@pytest.mark.parametrize("is_resealed", [False, True])
def test_an_unsigned_copy_does_not_spoil_a_lost_replacement(shop, is_resealed):
    laptop = Device()
    lost = shop.protect().platform.sets_passkey("ada", laptop, signed_by=shop.phone)
    sealed = None if is_resealed else lost.data.sealed
    with replaying(shop.harness):
        send(
            shop.harness,
            shop.platform.sets_passkey("ada", Device(), event_id=lost.envelope.id, sealed=sealed),
        )
        replay(shop.harness, lost)
    poll(shop.harness)
    assert shop.send(shop.adds(signed_by=laptop)) == "destination_added"


@pytest.mark.parametrize("displaced", [None, "link", "change", "registration"])
def test_a_registration_that_another_event_has_displaced_is_reported(shop, displaced):
    shop.set_term()
    on_page = shop.platform.sets_passkey
    lost = {
        "link": link_requested(shop.shop, "ada"),
        "change": shop.platform.changes_password("ada", old=PASSWORD, new=NEW),
        "typo": by_agent(on_page("ada", Device(), password=WRONG_PASSWORD, event_id=fresh("page"))),
        "registration": by_agent(on_page("ada", shop.phone, password=NEW, event_id=fresh("page"))),
    }
    with replaying(shop.harness):
        if displaced:
            send(shop.harness, shop.platform.enrols("bo", event_id=lost[displaced].envelope.id))
        replay(shop.harness, *lost.values())
        since = shop.harness.value("SELECT since FROM replays")
        with shop.harness.engine.connect() as connection:
            at_risk = find_sellers_at_risk(connection, list(lost.values()), since=since)
    poll(shop.harness)
    assert (shop.stored("passkey_id") is None) == bool(displaced)
    assert at_risk == ([(shop.shop, "ada")] if displaced else [])
