"""The `webhooks` process against endpoints that work, fail, hang and refuse one event for ever."""

from collections import Counter
from datetime import timedelta
from uuid import uuid4

import pytest
from standardwebhooks import Webhook, WebhookVerificationError

from holdfast.doctor.shops import check_webhooks
from holdfast.monitoring.gauges import read_gauges
from infra.messaging.outbox import delete_old_answers
from infra.rabbitmq import declaring
from tests.workflow_support.child_processes import wait_until
from workers.webhooks.decisions import FIRST_REQUESTS, REQUESTS_PER_SHOP
from workers.webhooks.intake import check_for_missed, read_event_ids

pytestmark = pytest.mark.usefixtures("process")


def test_events_are_delivered_once_and_again_only_when_replayed(a_shop, staff):
    shop = a_shop()
    ids = shop.emit(40)
    shop.connect()
    ids += shop.emit()
    shop.wait_for(ids)
    assert sorted(request.headers["webhook-id"] for request in shop.receiver.requests) == sorted(ids)
    assert shop.queue_state() == (0, 1)
    shop.publish({"id": ids[0]})
    wait_until(lambda: len(shop.receiver.accepted) == 42, what="the event is sent again")
    assert len({request.body for request in shop.receiver.requests}) == 41


def test_forged_or_foreign_broker_message_is_never_signed_and_sent(a_shop):
    shop = a_shop().connect()
    other = a_shop()
    [own] = shop.store()
    [foreign] = other.store()
    shop.publish("no event")
    forged = {"type": "hold.released", "data": {"amount": 1}}
    shop.publish([{"id": id_, **forged} for id_ in (str(uuid4()), foreign, own)])
    shop.wait_for([own])
    assert [(event["id"], event["type"], event["data"]) for event in shop.receiver.accepted] == [
        (own, "order.rejected", {"n": 0})
    ]


def test_only_the_chosen_types_are_sent(a_shop):
    shop = a_shop().connect("--type", "refund.rejected")
    shop.emit()
    shop.wait_for(wanted := shop.emit(type_="refund.rejected"))
    assert shop.receiver.accepted_ids == set(wanted)


def test_facts_only_endpoint_gets_no_reply_events(a_shop):
    choosy = a_shop().connect("--facts-only")
    other = a_shop().connect()
    assert [shop.must("show")["facts_only"] for shop in (choosy, other)] == [True, False]
    choosy.emit(reply_only=True)
    choosy.wait_for(wanted := choosy.emit(detail='"reply_only": is only text here'))
    assert choosy.receiver.accepted_ids == set(wanted)
    other.wait_for(other.emit(reply_only=True))


def test_permanently_refused_event_blocks_no_other_and_is_never_dropped(a_shop, staff):
    shop = a_shop().connect()
    [refused] = shop.store()
    shop.receiver.answer = lambda event: 410 if event["id"] == refused else 204
    shop.publish({"id": refused})
    wait_until(lambda: shop.count("attempts = 2"), what="the first retry has failed by itself")
    first, second = (int(request.headers["webhook-timestamp"]) for request in shop.receiver.requests)
    assert second - first >= 5
    assert shop.count("next_attempt_at < now() + interval '10 seconds'") == 1
    staff.harness.execute(
        "UPDATE webhook_deliveries SET attempts = 500, next_attempt_at = now(),"
        " queued_at = now() - interval '4 days', first_failed_at = now() - interval '4 days'"
        " WHERE shop_id = :shop",
        shop=shop.id,
    )
    wait_until(
        lambda: shop.count("attempts = 501 AND next_attempt_at - now() BETWEEN '23 hours' AND '29 hours'"),
        what="it is retried daily",
    )
    shop.wait_for(shop.emit(20), left=1)

    assert [(failure["event_id"], failure["last_status"]) for failure in shop.must("show")["failed"]] == [
        (refused, "HTTP 410")
    ]
    assert refused in shop.run("show", who=staff.sam).out
    browser = staff.browser(staff.ada)
    assert "1 undelivered, last status: HTTP 410" in browser.read("/todo?kind=webhooks")
    assert shop.receiver.url in browser.read(f"/shop?id={shop.id}")
    assert [(finding.level, shop.id in finding.detail) for finding in check_webhooks()] == [("warning", True)]
    with staff.harness.engine.connect() as connection:
        gauges = {gauge.name: [sample.value for sample in gauge.samples] for gauge in read_gauges(connection)}
    assert gauges["holdfast_webhooks_undelivered"] == [1]
    assert [seconds > 600 for seconds in gauges["holdfast_webhook_wait_seconds"]] == [True, False]

    shop.receiver.answer = lambda _event: 200
    browser.run(f"/actions/shop-webhook-retry?shop={shop.id}", staff.ada.password, why="fixed")
    shop.wait_for([refused])
    assert "Nothing is left" in browser.read("/todo?kind=webhooks")


def test_show_names_the_cause_of_an_invalid_response(a_shop):
    shop = a_shop().connect()
    shop.receiver.repeats_length = True
    ids = shop.emit()
    wait_until(lambda: shop.count("attempts > 0"), what="the attempt is recorded")
    assert "last status: response repeats Content-Length" in shop.run("show").out
    shop.receiver.repeats_length = False
    shop.must("retry")
    shop.wait_for(ids)


def test_down_endpoint_gets_single_probes_and_the_backlog_after_recovery(a_shop):
    shop = a_shop().connect()
    shop.receiver.answer = lambda _event: 503
    ids = shop.emit(200)
    wait_until(lambda: shop.must("show")["is_down"], what="the endpoint is down")
    assert shop.queue_state() == (0, 1)
    assert shop.count() == 200
    failed = shop.run("test")
    assert failed.exit_code == 1
    assert "HTTP 503" in failed.out
    assert len(shop.receiver.requests) < 3 * REQUESTS_PER_SHOP
    shop.receiver.answer = lambda _event: 204
    assert shop.must("test")["status"] == "HTTP 204"
    shop.wait_for(ids)
    assert Counter(event["type"] for event in shop.receiver.accepted) == {
        "order.rejected": 200,
        "webhook.test": 1,
    }


def test_automatic_probe_detects_that_the_endpoint_has_recovered(a_shop):
    shop = a_shop().connect()
    shop.receiver.answer = lambda _event: 503 if len(shop.receiver.requests) <= 6 else 204
    first = shop.emit(5)
    wait_until(lambda: shop.count("attempts > 0") == 5, what="five events have failed")
    shop.wait_for(first + shop.emit(10))


def test_retry_after_pauses_all_events_of_the_endpoint(a_shop):
    shop = a_shop().connect()
    shop.receiver.answer = lambda _event: 429
    shop.receiver.retry_after = "1800"
    ids = shop.emit()
    wait_until(
        lambda: shop.count("next_attempt_at > now() + interval '29 minutes'"), what="its retry is late"
    )
    ids += shop.emit(3)
    wait_until(lambda: shop.count() == 4, what="the others are queued")
    # The sender has had its turn once it has served a shop whose event came later.
    other = a_shop().connect()
    other.wait_for(other.emit())
    assert len(shop.receiver.requests) == 1
    shop.receiver.answer = lambda _event: 204
    shop.must("retry")
    shop.wait_for(ids)


def test_endpoints_that_hang_delay_no_other_shop(a_shop):
    *slow, quick = (a_shop().connect() for _ in range(4))
    waiting = {}
    for shop in slow:
        shop.receiver.answer = shop.receiver.hang
        waiting[shop] = shop.emit(30)
    wait_until(
        lambda: all(len(shop.receiver.requests) == FIRST_REQUESTS for shop in slow), what="they all hang"
    )
    quick.wait_for(quick.emit(30))
    assert [shop.count("attempts > 0") for shop in slow] == [0, 0, 0], "no request had to time out first"
    for shop, ids in waiting.items():
        shop.receiver.released.set()
        shop.wait_for(ids)


def test_a_request_that_hangs_blocks_no_other_event_of_its_shop(a_shop):
    shop = a_shop().connect()
    [stuck] = shop.store()
    shop.receiver.answer = lambda event: shop.receiver.hang(event) if event["id"] == stuck else 204
    shop.publish({"id": stuck})
    wait_until(lambda: shop.receiver.requests, what="it hangs")
    shop.wait_for(shop.emit(20), left=1)
    assert shop.count("ended_at IS NULL AND attempts = 0") == 1


def test_old_and_new_secret_both_sign_for_a_day_after_rotation(a_shop, staff):
    shop = a_shop().connect()
    new = Webhook(shop.must("set", "--rotate-secret")["secret"])
    shop.wait_for(shop.emit())
    assert new.verify(shop.receiver.requests[0].body, shop.receiver.requests[0].headers)
    left = shop.harness.value("SELECT max(not_after) - now() FROM webhook_secrets")
    assert timedelta(hours=23) < left < timedelta(hours=24)
    staff.harness.execute("UPDATE webhook_secrets SET not_after = now() WHERE not_after IS NOT NULL")
    assert shop.run("test", "--json").json["status"] == "HTTP 401"
    last = shop.receiver.requests[-1]
    assert new.verify(last.body, last.headers)["type"] == "webhook.test"
    with pytest.raises(WebhookVerificationError):
        Webhook(shop.receiver.secret).verify(last.body, last.headers)


def test_remove_returns_undelivered_events_to_the_queue_and_stops_consuming(a_shop, staff):
    shop = a_shop().connect()
    shop.wait_for(shop.emit(3))
    shop.receiver.answer = lambda _event: 503
    ids = shop.emit(300)
    wait_until(lambda: shop.count() == 300, what="they are recorded")
    assert shop.must("retry")["events"] == 300
    ids += shop.store()
    assert shop.must("remove")["events"] == 301
    returned = (
        "SELECT CAST(unnest(event_ids) AS text) FROM outbox WHERE shop_id = :s AND published_at IS NULL"
    )
    assert sorted(id_ for [id_] in staff.harness.execute(returned, s=shop.id)) == sorted(ids)
    shop.emit()
    wait_until(lambda: shop.queue_state() == (1, 0), what="a new event stays in the queue")


def test_discard_mode_empties_the_shops_queue_and_sends_no_webhook(a_shop):
    shop = a_shop()
    shop.emit(5)
    assert "secret" not in shop.must("set", "--discard")
    wait_until(lambda: shop.queue_state() == (0, 1), what="the queue is consumed")
    # The messages are acknowledged once the intake's one thread has served a later event.
    other = a_shop().connect()
    other.wait_for(other.emit())
    shop.must("remove")
    wait_until(lambda: shop.queue_state() == (0, 0), what="nothing comes back")
    assert shop.count("true") == 0


def test_discarded_events_can_be_replayed_after_a_switch_to_amqp(a_shop, staff):
    shop = a_shop()
    shop.must("set", "--discard")
    discarded = shop.emit(3)
    other = a_shop().connect()
    other.wait_for(other.emit())
    wait_until(lambda: shop.queue_state() == (0, 1), what="the events are discarded")
    shop.must("remove")
    wait_until(lambda: shop.queue_state() == (0, 0), what="the process has left the queue")
    replayed = staff.run(staff.ada, "events", "replay", "--shop", shop.id, "--since", "2020-01-01")
    assert replayed.exit_code == 0, replayed.err
    with shop.broker() as connection:
        body = connection.channel().basic_get(shop.queue, auto_ack=True)[2]
    assert sorted(map(str, read_event_ids(body))) == sorted(discarded)


def test_event_with_a_lost_message_is_delivered_from_the_database(a_shop, staff):
    """A restore can lose an event's delivery row after its broker message has been acknowledged."""
    shop = a_shop().connect()
    shop.store(age=timedelta(hours=2))
    shop.store()
    lost = shop.store(age=timedelta(minutes=30))
    # Only now: the process's own check would move the mark past an event that is not stored yet.
    staff.harness.execute(
        "UPDATE webhook_states SET checked_until = now() - interval '1 hour' WHERE shop_id = :s", s=shop.id
    )
    shop.wait_for(delivered := shop.emit(age=timedelta(minutes=30)))
    assert not check_for_missed(staff.harness.engine, shop.id)
    shop.wait_for(lost)
    check_for_missed(staff.harness.engine, shop.id)
    assert shop.receiver.accepted_ids == {*lost, *delivered}
    assert shop.count("true") == 0


def test_undelivered_reply_is_still_sent_after_its_event_is_deleted(a_shop, staff):
    shop = a_shop().connect()
    shop.receiver.answer = lambda _event: 500
    ids = shop.emit(type_="balance.reported", age=timedelta(days=8))
    wait_until(lambda: shop.count("attempts > 0"), what="it has failed")
    with staff.harness.engine.begin() as connection:
        assert delete_old_answers(connection, older_than_days=7, limit=10) == 1
    shop.receiver.answer = lambda _event: 204
    shop.must("retry")
    shop.wait_for(ids)


def test_missing_queue_blocks_no_other_shop_and_is_consumed_when_redeclared(a_shop, process):
    gone = a_shop().connect()
    other = a_shop().connect()
    gone.wait_for(gone.emit())
    with gone.broker() as connection:
        connection.channel().queue_delete(gone.queue)
    wait_until(lambda: "webhook_queue_unavailable" in process.log.read_text(), what="it is noticed")
    other.wait_for(other.emit())
    declaring.declare_shop_queue(gone.broker_url, gone.id)
    gone.wait_for(gone.emit())


def test_amqp_consumer_beside_a_webhook_is_refused_or_reported(a_shop):
    shop = a_shop()
    with shop.broker() as connection:
        connection.channel().consume(shop.queue)
        refused = shop.run("set", "--url", shop.receiver.url)
    assert refused.exit_code == 1
    assert refused.out == ""
    assert "has another consumer" in refused.err
    shop.connect()
    wait_until(lambda: shop.queue_state() == (0, 1), what="the process consumes")
    shop.connect("--type", "order.held")
    assert [finding.level for finding in check_webhooks()] == ["ok"]
    with shop.broker() as connection:
        connection.channel().consume(shop.queue)
        assert [(finding.level, shop.queue in finding.detail) for finding in check_webhooks()] == [
            ("warning", True)
        ]


def test_several_webhook_processes_send_each_event_once(a_shop, start_webhooks):
    copies = [start_webhooks() for _ in range(2)]
    shop = a_shop().connect()
    wait_until(lambda: shop.queue_state() == (0, 3), what="all copies consume")
    ids = [id_ for _ in range(15) for id_ in shop.emit(10)]
    shop.wait_for(ids)
    assert sorted(request.event["id"] for request in shop.receiver.requests) == sorted(ids)
    assert [copy.terminate() for copy in copies] == [0, 0]
