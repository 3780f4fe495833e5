"""A restore removes no passkey, and a replay applies the shop's passkey requirement as it was originally."""

import json
from dataclasses import replace

import pytest

from tests.integration.workers.payout.identity.passkeys.guarded_seller import NEW, REQUIRED
from tests.integration.workers.payout.identity.passwords.replay_steps import poll, replay, replaying, send
from tests.integration.workers.recovery.replay.lost_stream import verify
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, fresh
from tests.workflow_support.links import by_agent, link_requested
from tests.workflow_support.passkeys import Device
from workers.payout.identity.passkeys.store import find_shops_with_passkeys


@pytest.fixture(autouse=True)
def _no_recovery_is_left(shop):
    yield
    shop.harness.execute("DELETE FROM replays")
    shop.harness.execute("DELETE FROM forgotten")


def lose_actions(shop, actions, subject=None):
    """Record a data loss for the open replay. `actions` are the lost operator actions, or None if unknown."""
    at = shop.harness.value("SELECT clock_timestamp()").isoformat()
    listed = [{"action": action, "subject": subject or shop.shop, "at": at} for action in actions or ()]
    listed.append({"action": "passkeys_required", "subject": "another-shop"})
    shop.harness.execute(
        """
        INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, server, actions)
        SELECT gen_random_uuid(), since, since, '{}', CAST(:actions AS jsonb) FROM replays
        """,
        actions=None if actions is None else json.dumps(listed),
    )


@pytest.mark.parametrize("lost_actions", [[], ["passkeys_required"], None], ids=str)
def test_thiefs_requests_do_not_overtake_a_lost_passkey_registration(shop, lost_actions):
    if lost_actions == []:
        shop.set_term()
    lost = [shop.platform.sets_passkey("ada", shop.phone), shop.adds("d-3", signed_by=shop.phone)]
    with replaying(shop.harness):
        lose_actions(shop, lost_actions)
        send(shop.harness, *(stolen := shop.changes()))
        replay(shop.harness, *lost)
        with shop.harness.engine.connect() as connection:
            assert (shop.shop in find_shops_with_passkeys(connection)) == (lost_actions is not None)
    shop.harness.execute("DELETE FROM forgotten")
    poll(shop.harness)
    assert [shop.outcome(request) for request in lost] == ["passkey_set", "destination_added"]
    assert {shop.outcome(request) for request in stolen} == {REQUIRED}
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
def test_passkey_setting_refuses_a_replayed_enrolment_only_if_the_setting_is_unchanged(
    shop, *, was_on, lost_actions, is_on, without_passkey, with_passkey
):
    shop.set_term(on=was_on)
    lost = [shop.platform.enrols("bo"), shop.platform.enrols("cy", registers=Device())]
    with replaying(shop.harness):
        lose_actions(shop, lost_actions)
        shop.set_term(on=is_on)
        replay(shop.harness, *lost)
    assert [shop.outcome(request) for request in lost] == [without_passkey, with_passkey]


@pytest.mark.parametrize("is_resealed", [False, True])
def test_unsigned_request_with_the_same_id_does_not_block_a_replayed_replacement(shop, is_resealed):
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


@pytest.mark.parametrize("obstacle", [None, "link", "change", "registration", "no address"])
def test_a_registration_that_the_replay_could_not_repeat_is_reported(shop, obstacle):
    shop.set_term()
    on_page = shop.platform.sets_passkey
    lost = {
        "link": link_requested(shop.shop, "ada"),
        "change": shop.platform.changes_password("ada", old=PASSWORD, new=NEW),
        "typo": by_agent(on_page("ada", Device(), password=WRONG_PASSWORD, event_id=fresh("page"))),
        "registration": by_agent(on_page("ada", shop.phone, password=NEW, event_id=fresh("page"))),
    }
    newer = []
    with replaying(shop.harness):
        if obstacle == "no address":
            shop.harness.password_tools = replace(shop.harness.password_tools, page=None)
        elif obstacle:
            newer = [shop.platform.enrols("bo", event_id=lost[obstacle].envelope.id)]
            send(shop.harness, *newer)
        replay(shop.harness, *lost.values())
        since = shop.harness.value("SELECT since FROM replays")
        findings = verify(shop.harness, [*lost.values(), *newer], since=since, lost=len(lost)).findings
    poll(shop.harness)
    assert (shop.stored("passkey_id") is None) == bool(obstacle)
    at_risk = [(finding.sender, finding.seller_id) for finding in findings if finding.kind == "unchecked"]
    assert at_risk == ([(f"/shops/{shop.shop}", "ada")] if obstacle else [])
    assert len(findings) == len(at_risk) + len(newer)


def test_reset_whose_cancellation_was_lost_does_not_remove_the_passkey(shop):
    """
    A restore lost the cancellation of a password reset, so the reset appears open again. Only a
    newly opened reset lets the seller set a password without the passkey.
    """
    shop.protect().open_reset()
    with replaying(shop.harness):
        lose_actions(shop, ["password_reset_cancelled"], f"{shop.shop}/ada")
        replay(shop.harness, stolen := shop.adds(password=NEW, registers=Device()))
    assert [shop.outcome(stolen), shop.send(shop.platform.sets_password("ada", NEW))] == [REQUIRED] * 2
    assert shop.decide_reset("ben", cancel=True) == "cancelled"
    assert shop.send(shop.platform.sets_passkey("ada", Device(), signed_by=shop.phone)) == "passkey_set"
    shop.open_reset()
    assert shop.send(shop.platform.sets_password("ada", NEW)) == "password_changed"
