"""To-do items about shops that do not receive their events."""

from typing import Final

from holdfast.monitoring.alert_texts import action_of
from holdfast.office.shops.webhook_commands import RetryWebhook, SendTestWebhook
from holdfast.office.todo_list import TodoKind, cases_sql, object_sql

FULL_QUEUES: Final = TodoKind(
    name="full_queues",
    rank=320,
    title="Contact shops that do not read events",
    problem="Their queues are full or missing.",
    remedy=action_of("HoldfastShopQueueFull"),
    queries=[cases_sql("full_queues", "since", "shop_id", shop="shop_id")],
)
WEBHOOKS: Final = TodoKind(
    name="webhooks",
    rank=330,
    title="Contact shops whose webhooks fail",
    problem="Their events are stored and retried.",
    remedy="Send the shop its last status, and retry once it has fixed its endpoint.",
    queries=[
        cases_sql(
            """(SELECT shop_id, count(*) AS events, min(queued_at) AS queued_at,
                       max(last_status) AS failure
                FROM webhook_deliveries WHERE ended_at IS NULL GROUP BY shop_id
            HAVING min(queued_at) < statement_timestamp() - interval '10 minutes' AND max(attempts) > 0) AS d
               JOIN webhook_states AS s USING (shop_id)""",
            "queued_at",
            "shop_id",
            shop="shop_id",
            # While other events get through, the endpoint's last status is a success.
            detail="""events || ' undelivered, last status: '
                      || CASE WHEN s.last_status ~ '^HTTP 2' THEN failure ELSE s.last_status END""",
            target=object_sql(shop="shop_id"),
        )
    ],
    buttons={None: {RetryWebhook: "Retry", SendTestWebhook: "Test"}},
)
