"""The seller page's key acts only for a seller who had a live link when the request reached the broker."""

import secrets
from datetime import timedelta

import pytest
from msgspec.structs import replace
from sqlalchemy import text

from accounting.audit.inbox_signatures import prove_inbox
from accounting.audit.invariants.links import CHECKS
from infra.rabbitmq.topology import PAYOUT_SELLER, PAYOUT_WITHDRAWAL
from tests.integration.workers.payout.withdrawals.withdrawal_support import money
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, fresh, register_signers
from tests.workflow_support.links import RETURN_URL, add_link, by_agent, enable_page, link_requested
from workers.ordering.handlers import record_failure
from workers.ordering.store import delete_processed_events, find_awaited_queues
from workers.payout.identity.links import store
from workers.payout.sellers.handlers import receive_seller_events
from workers.payout.withdrawals.handlers import receive_withdrawals
from workers.recovery.replay.store import ask_for_replay, give_up_replay
from workers.relay.deferred_work import resume_commands

ACCEPTED = [("seller.accepted", None)]
NO_LINK = [("seller.rejected", "no_link")]


@pytest.fixture
def shop(harness, platform):
    enable_page(harness, platform.shop)
    yield platform.shop
    with harness.engine.begin() as connection:
        give_up_replay(connection)
        delete_processed_events(connection)


def answers(events):
    return [(event.type, event.data.get("reason")) for event in events]


def enrolment(platform, seller):
    return by_agent(platform.enrols(seller, event_id=fresh("page")))


def withdrawal(platform, seller, amount, **more):
    ids = {"event_id": fresh("page"), "withdrawal_id": fresh("page")}
    return by_agent(platform.withdraws(seller, amount, **ids | more))


def deferrals_of(harness, event):
    return receive_seller_events(
        harness.transactions, [event], opener=harness.keys.opener, vault=harness.vault
    )


def now(harness):
    return harness.value("SELECT clock_timestamp()")


def expire(harness, shop, ago=timedelta(seconds=1)):
    moment = now(harness) - ago
    harness.execute("UPDATE seller_links SET expires_at = :at WHERE shop_id = :shop", at=moment, shop=shop)
    return moment


def disable_page(harness, shop):
    harness.execute(
        "UPDATE sender_keys SET revoked_at = now() WHERE sender_id = :shop AND scopes = '{agent}'",
        shop=shop,
    )


def opened(harness, token):
    with harness.engine.connect() as connection:
        return store.find_live_link(connection, token)


def drain(harness):
    with harness.transactions.begin() as work:
        store.mark_drained(work.connection, processed_until=work.now, limit=1_000)


def begin_replay(harness, since):
    with harness.engine.begin() as connection:
        assert ask_for_replay(connection, since=since, asked_by="ada", why="restored")


def test_a_link_opens_one_sellers_page_for_30_minutes(harness, shop):
    before = now(harness)
    token = add_link(harness, shop, "s-1", locale="de-CH")
    link = opened(harness, token)
    assert (link.shop_id, link.seller_id, link.return_url, link.locale) == (shop, "s-1", RETURN_URL, "de-CH")
    assert before <= link.expires_at - timedelta(minutes=30) <= now(harness)
    assert [opened(harness, other) for other in (link.link_id, token + "x", "", "\x00\ud800")] == [None] * 4
    expire(harness, shop)
    assert opened(harness, token) is None


def test_repeated_request_neither_extends_a_link_nor_changes_its_seller(harness, shop):
    token = secrets.token_urlsafe(32)
    other_shop = harness.a_shop()
    enable_page(harness, other_shop)
    request = link_requested(shop, "s-1", token)
    [first] = harness.send_seller_requests(request)
    assert harness.send_seller_requests(request) == [first]
    [again] = harness.send_seller_requests(link_requested(shop, "s-1", token))
    assert again.data["expires_at"] == first.data["expires_at"]
    others = [link_requested(shop, "s-2", token), link_requested(other_shop, "s-1", token)]
    assert (
        answers(harness.send_seller_requests(*others)) == [("seller.rejected", "conflicting_duplicate")] * 2
    )
    assert (opened(harness, token).shop_id, opened(harness, token).seller_id) == (shop, "s-1")


def test_shop_that_is_suspended_or_has_no_page_gets_no_link(harness):
    suspended = harness.a_shop(state="suspended")
    enable_page(harness, suspended)
    for shop, reason in ((harness.a_shop(), "page_disabled"), (suspended, "shop_suspended")):
        assert answers(harness.send_seller_requests(link_requested(shop, "s-1"))) == [
            ("seller.rejected", reason)
        ]


def test_a_seller_with_a_link_enrols_and_withdraws(harness, platform, shop):
    add_link(harness, shop, "s-1")
    assert answers(harness.send_seller_requests(enrolment(platform, "s-1"))) == ACCEPTED
    harness.released_order(shop, splits={"s-1": 5_000})
    harness.seller_withdraws(withdrawal(platform, "s-1", 2_000))
    assert money(harness, platform, "s-1") == (3_000, 2_000)


def test_link_of_another_seller_or_shop_authorises_no_request(harness, platform, shop):
    other_shop = harness.a_shop()
    enable_page(harness, other_shop)
    add_link(harness, other_shop, "s-1")
    add_link(harness, shop, "s-2")
    assert answers(harness.send_seller_requests(enrolment(platform, "s-1"))) == NO_LINK
    assert harness.execute("SELECT FROM sellers WHERE shop_id = :shop", shop=shop) == []


def test_request_without_a_link_counts_no_attempt_and_consumes_no_id(harness, platform, shop):
    seller = harness.a_seller(platform, available=5_000)
    withdrawal_id = fresh("page")
    guesses = [withdrawal(platform, seller, 1, password=WRONG_PASSWORD) for _ in range(5)]
    right = withdrawal(platform, seller, 1_000, withdrawal_id=withdrawal_id)
    assert answers(harness.seller_withdraws(*guesses, right)) == [("withdrawal.rejected", "no_link")] * 6
    changes = (
        platform.changes_password(seller, old=PASSWORD, new="another password", event_id=fresh("page")),
        platform.removes_destination(seller, "d-1", event_id=fresh("page")),
    )
    assert answers(harness.send_seller_requests(*map(by_agent, changes))) == NO_LINK * 2
    add_link(harness, shop, seller)
    # The refusal is final for its event.
    assert answers(harness.seller_withdraws(right)) == [("withdrawal.rejected", "no_link")]
    harness.seller_withdraws(withdrawal(platform, seller, 1_000, withdrawal_id=withdrawal_id))
    assert money(harness, platform, seller) == (4_000, 1_000)


def test_a_duplicate_gets_its_first_answer_after_the_link_has_expired(harness, platform, shop):
    add_link(harness, shop, "s-1")
    request = enrolment(platform, "s-1")
    first = harness.send_seller_requests(request)
    expire(harness, shop)
    assert answers(first) == ACCEPTED
    assert harness.send_seller_requests(request) == first
    assert answers(harness.send_seller_requests(enrolment(platform, "s-1"))) == NO_LINK


def test_backlog_does_not_expire_a_request_that_may_have_arrived_in_time(harness, platform, shop):
    add_link(harness, shop, "s-1")
    harness.processed_until = expire(harness, shop, timedelta(hours=3)) - timedelta(seconds=1)
    assert answers(harness.send_seller_requests(enrolment(platform, "s-1"))) == ACCEPTED


def test_retried_request_is_checked_against_its_first_arrival_time(harness, platform, shop):
    add_link(harness, shop, "s-1")
    request = enrolment(platform, "s-1")
    with harness.engine.begin() as connection:
        record_failure(connection, [request])
    expire(harness, shop, timedelta(0))
    assert answers(harness.send_seller_requests(request)) == ACCEPTED


def test_relay_tracks_the_seller_and_withdrawal_queues_up_to_a_links_expiry(harness, shop):
    add_link(harness, shop, "s-1")
    expired_at = expire(harness, shop, timedelta(0))
    with harness.engine.connect() as connection:
        awaited = find_awaited_queues(connection)
    assert min(awaited[PAYOUT_SELLER], awaited[PAYOUT_WITHDRAWAL]) >= expired_at


def test_a_request_waits_for_a_link_that_is_still_queued(harness, platform, shop):
    seller = harness.a_seller(platform, available=5_000)
    request = withdrawal(platform, seller, 2_000)
    with harness.backlog(PAYOUT_SELLER):
        [deferral] = receive_withdrawals(harness.transactions, [request], opener=harness.keys.opener)
        assert (deferral.event, harness.emitted) == (request, [])
        add_link(harness, shop, seller)
    harness.seller_withdraws(request)
    assert money(harness, platform, seller) == (3_000, 2_000)


def test_a_request_waits_for_a_link_that_is_being_retried(harness, platform, shop):
    link = link_requested(shop, "s-1")
    request = enrolment(platform, "s-1")
    with harness.engine.begin() as connection:
        record_failure(connection, [link])
    assert len(deferrals_of(harness, request)) == 1
    harness.send_seller_requests(link)
    with harness.engine.begin() as connection:
        delete_processed_events(connection)
    sent = harness.send_seller_requests(request)
    with harness.backlog(PAYOUT_SELLER), harness.engine.begin() as connection:
        delete_processed_events(connection)
    assert answers([*sent, *harness.emitted[1 + len(sent) :]]) == ACCEPTED


def test_replayed_link_authorises_replayed_requests_without_reopening_the_page(harness, platform, shop):
    token = secrets.token_urlsafe(32)
    two_hours_ago = now(harness) - timedelta(hours=2)
    begin_replay(harness, two_hours_ago)
    link = link_requested(shop, "s-1", token)
    old = replace(link.message, timestamp=int(two_hours_ago.timestamp()))
    harness.send_seller_requests(replace(link, message=old, is_replayed=True))
    # Its stored signature is for another time.
    harness.execute(
        "DELETE FROM signed_messages WHERE proof_id = (SELECT proof_id FROM inbox WHERE event_id = :id)",
        id=link.envelope.id,
    )
    drain(harness)
    assert opened(harness, token) is None
    assert (
        answers(harness.send_seller_requests(replace(enrolment(platform, "s-1"), is_replayed=True)))
        == ACCEPTED
    )
    with harness.engine.begin() as connection:
        give_up_replay(connection)
    assert answers(harness.send_seller_requests(enrolment(platform, "s-1"))) == NO_LINK


def test_expired_link_authorises_a_replayed_request_only_if_its_queue_was_backlogged(harness, platform, shop):
    add_link(harness, shop, "drained")
    expire(harness, shop, timedelta(hours=3))
    drain(harness)
    add_link(harness, shop, "behind a backlog")
    expire(harness, shop, timedelta(hours=3))
    begin_replay(harness, now(harness))
    drain(harness)
    for seller, expected in (("drained", NO_LINK), ("behind a backlog", ACCEPTED)):
        assert (
            answers(harness.send_seller_requests(replace(enrolment(platform, seller), is_replayed=True)))
            == expected
        )


@pytest.mark.parametrize(
    "is_replay_open", [True, False], ids=["during the replay", "before it was asked for"]
)
def test_request_waiting_for_a_lost_link_does_not_block_the_replay(harness, platform, shop, is_replay_open):
    seller = harness.a_seller(platform, available=5_000)
    restored_to = now(harness)
    change = by_agent(
        platform.changes_password(seller, old=PASSWORD, new="a new password", event_id=fresh("page"))
    )
    if is_replay_open:
        begin_replay(harness, restored_to)
    with harness.backlog(PAYOUT_SELLER):
        assert deferrals_of(harness, change)
    harness.seller_withdraws(replace(platform.withdraws(seller, 2_000), is_replayed=True))
    if not is_replay_open:
        assert money(harness, platform, seller) == (5_000, 0)
        begin_replay(harness, restored_to)
        resume_commands(harness.transactions)
        harness.run()
    assert money(harness, platform, seller) == (3_000, 2_000)

    # Afterwards the change comes before the seller's new withdrawals again.
    with harness.engine.begin() as connection:
        give_up_replay(connection)
    assert harness.seller_withdraws(platform.withdraws(seller, 1_000)) == []
    harness.send_seller_requests(change)


def _end(harness, shop):
    with harness.transactions.begin() as work:
        assert store.end_links(work.connection, shop, "s-1", now=work.now) == 1


def _disable_and_enable(harness, shop):
    disable_page(harness, shop)
    enable_page(harness, shop)


def _revoke_the_shops_key(harness, shop):
    with harness.engine.begin() as connection:
        register_signers(connection)
    harness.execute(
        "UPDATE sender_keys SET revoked_at = now() WHERE sender_id = :shop AND scopes <> '{agent}'",
        shop=shop,
    )


@pytest.mark.parametrize("end", [_end, disable_page, _disable_and_enable, _revoke_the_shops_key])
def test_revoked_link_opens_no_page_and_authorises_no_request(harness, platform, shop, end):
    token = add_link(harness, shop, "s-1")
    end(harness, shop)
    assert opened(harness, token) is None
    assert answers(harness.send_seller_requests(enrolment(platform, "s-1"))) == NO_LINK


def test_links_are_deleted_90_days_after_their_expiry(harness, shop):
    add_link(harness, shop, "s-1")
    for days, left in ((89, 1), (91, 0)):
        expire(harness, shop, timedelta(days=days))
        with harness.engine.begin() as connection:
            store.delete_old_links(connection, limit=1_000)
        assert harness.value("SELECT count(*) FROM seller_links WHERE shop_id = :shop", shop=shop) == left


@pytest.mark.parametrize(
    "change",
    [
        "seller_id = 'mine'",
        "link_id = 'mine'",
        "return_url = 'https://mine'",
        "locale = 'de'",
        "expires_at = expires_at + interval '1 second'",
    ],
)
def test_the_audit_reports_a_link_that_the_shop_did_not_sign(harness, shop, change):
    add_link(harness, shop, 's-"1\\')
    [check] = CHECKS
    broken = text(f"SELECT count(*) FROM ({check.statement}) AS c WHERE broken AND example LIKE :shop")
    with harness.engine.connect() as connection:
        assert connection.scalar(broken, {"shop": f"link of {shop}/%"}) == 0
        connection.execute(text(f"UPDATE seller_links SET {change} WHERE shop_id = :shop"), {"shop": shop})
        assert connection.scalar(broken, {"shop": f"link of {shop}/%"}) == 1


def test_audit_reports_a_request_that_took_effect_without_a_link(harness, platform, shop):
    add_link(harness, shop, "s-1")
    unchecked = replace(enrolment(platform, "s-3"), is_agent=False)
    harness.send_seller_requests(enrolment(platform, "s-1"), enrolment(platform, "s-2"), unchecked)
    with harness.engine.connect() as connection:
        register_signers(connection)
        broken = prove_inbox(connection).broken
    assert [fault for fault in broken if f"/{shop} " in fault] == [
        f"event /shops/{shop} {unchecked.envelope.id} of the seller page was accepted without a link"
    ]
