# Alerts on the metrics of RabbitMQ's rabbitmq_prometheus plugin.
groups:
  - name: holdfast-broker
    rules:

      - alert: HoldfastBrokerDown
        expr: 'sum by (job) (up{job="rabbitmq", installation=""}) == 0 or absent(up{job="rabbitmq", installation=""})'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No RabbitMQ node responds'
          description: >-
            Shops cannot publish, and outgoing events wait in the outbox.

            Action: Check `holdfast doctor` and `rabbitmq-diagnostics cluster_status`, and restart a node that is down
            or hangs. At a connection limit, find the leaking client with `rabbitmqctl list_connections`. If the broker
            comes back empty, follow docs/operate/recover.md.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-broker-is-down'

      - alert: HoldfastBrokerNodeDown
        expr: 'up{job="rabbitmq", installation=""} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'RabbitMQ node {{ $labels.instance }} has not responded for 5 minutes'
          description: >-
            A three-node cluster keeps working, but cannot lose another node.

            Action: Restart the node, and escalate if it does not return. Run `rabbitmq-queues
            check_if_node_is_quorum_critical` before stopping any other.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-broker-node-is-down'

      - alert: HoldfastBrokerMemoryAlarm
        expr: rabbitmq_alarms_memory_used_watermark{installation=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The RabbitMQ node {{ $labels.instance }} is above its memory watermark; the whole cluster blocks publishers'
          description: >-
            RabbitMQ blocks all publishers, including shops (`publisher_blocked_by_broker`).

            Action: Look for a long queue with `rabbitmq-diagnostics memory_breakdown`. Let consumers drain it, add
            memory, or raise `vm_memory_high_watermark` if there is memory to spare.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-broker-is-short-of-memory'

      - alert: HoldfastBrokerDiskAlarm
        expr: rabbitmq_alarms_free_disk_space_watermark{installation=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The RabbitMQ node {{ $labels.instance }} is below its free disk watermark; the whole cluster blocks publishers'
          description: >-
            RabbitMQ blocks all publishers, including shops. Even a nearly empty queue can fill the disk (runbook: A
            shop's consumer is stuck).

            Action: Free or add disk space, without deleting the broker's files. Stop the node before the disk is full,
            which can permanently damage a single RabbitMQ 3.10 node. Afterwards run `holdfast doctor`, because
            `/readyz` misses a damaged stream.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-broker-is-short-of-disk'

      # Work queues only: delay queues hold messages for days by design.
      - alert: HoldfastQueueBacklog
        expr: 'sum by (queue) (rabbitmq_detailed_queue_messages_ready{queue=~"(payment|escrow|payout)[.][a-z]+", installation=""}) > 20000'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} messages have waited in {{ $labels.queue }} for 10 minutes'
          description: >-
            Over 20,000 messages have been waiting for ten minutes.

            Action: If `holdfast_messages_total` rises for that queue, add workers or look for slow batches. If not,
            check its consumers and the database.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-queue-backs-up'

      # The difference is the expired messages that are not forwarded yet. In a busy queue it also falls.
      - alert: HoldfastDelayQueueStalled
        expr: |-
          max by (queue) (
            rabbitmq_detailed_queue_messages{queue=~"delay[.].+", installation=""}
              - rabbitmq_detailed_queue_messages_ready{installation=""} > 0
            and resets(
              (rabbitmq_detailed_queue_messages{queue=~"delay[.].+", installation=""}
                - rabbitmq_detailed_queue_messages_ready{installation=""})[3m:15s]
            ) == 0
          )
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} expired messages are stuck in {{ $labels.queue }}'
          description: >-
            RabbitMQ has stopped forwarding this queue's expired messages.

            Action: Restart the node that leads the queue, and later upgrade RabbitMQ. Never purge or delete the queue:
            it delivers its messages after the restart.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-delay-queue-has-stalled'

      # Unacknowledged messages count, because a stuck consumer holds them. A shop that only polls has no
      # consumer. The ten minutes bridge a restart of the broker.
      - alert: HoldfastShopConsumerStuck
        expr: |-
          max by (queue) (min_over_time(rabbitmq_detailed_queue_messages{queue=~"events[.].+", installation=""}[10m])) > 0
          and max by (queue) (max_over_time(rabbitmq_detailed_queue_consumers{queue=~"events[.].+", installation=""}[7d])) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.queue }} has not been empty for 2 hours; waiting messages: {{ $value | humanize }}'
          description: >-
            A shop's event queue had a consumer in the past week, and has not been empty for two hours. The shop may be
            shipping nothing while its holds are released.

            Action: `holdfast doctor` shows the longest queues. Have the shop start its consumer, or fix the handler
            that hangs or fails. Do not purge the queue (runbook: A shop's consumer is stuck).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shops-consumer-is-stuck'

      # The queue is full at one million events; further events then wait in the outbox.
      - alert: HoldfastShopDoesNotRead
        expr: 'sum by (queue) (rabbitmq_detailed_queue_messages_ready{queue=~"events[.].+", installation=""}) > 100000'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} events are unread in {{ $labels.queue }}'
          description: >-
            A shop has over 100,000 unread events, which fill the broker's disk.

            Action: Contact the shop, which `holdfast doctor` names. Do not purge the queue.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shop-does-not-read-its-events'

      # The relay probes a full queue with one message a minute. Other shops are not affected.
      - alert: HoldfastShopQueueFull
        expr: max(holdfast_full_event_queues{installation=""}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The event queues of {{ $value }} shops have accepted no messages for 10 minutes'
          description: >-
            A shop's queue is full or missing, so its events wait in the database (`shop_events_set_aside`). The to-do
            list names the shop.

            Action: Ask the shop to consume its events. If its queue is missing, run `holdfast topology apply`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shops-queue-is-full'

      # An event's second retry comes after five minutes, and its third after half an hour more.
      - alert: HoldfastWebhooksWait
        expr: 'max by (waits_for) (holdfast_webhook_wait_seconds{installation=""}) > 600'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Webhooks have waited {{ $value | humanizeDuration }} for the {{ $labels.waits_for }}'
          description: >-
            Events have waited over ten minutes for webhook delivery.

            Action: If they wait for the `endpoint`, give the shop the failures from `holdfast shop webhook show SHOP`,
            and after its fix run `holdfast shop webhook retry SHOP`. If they wait for the `process`, start `webhooks`.
            If that logs `webhook_queue_unavailable`, run `holdfast topology apply` and check its broker permissions.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#webhooks-are-not-delivered'

      # Publishers retry every few seconds. The affected messages wait in the outbox and in their queues.
      - alert: HoldfastExchangeRefuses
        expr: |-
          sum by (exchange, outcome) (
            increase(holdfast_publishes_not_taken_total{outcome=~"missing|forbidden", installation=""}[5m])
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Publishing to {{ $labels.exchange }} fails: {{ $labels.outcome }}'
          description: >-
            Messages wait for the exchange or routing key named in the log event `exchange_refuses`.

            Action: If `outcome` is `missing`, run `holdfast topology apply`. If it is `forbidden`, import the broker
            users again (docs/operate/deploying.md).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#an-exchange-is-missing-or-forbidden'

      # The shortfall is 0 while the stream is young. Relays measure it every five minutes.
      - alert: HoldfastReplayStreamShort
        expr: max(holdfast_replay_stream_shortfall_seconds{installation=""}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The replay stream covers {{ $value | humanizeDuration }} less than HOLDFAST_KEEP_INBOUND_SECONDS'
          description: >-
            The stream of inbound events is full, and covers less than `HOLDFAST_KEEP_INBOUND_SECONDS`.

            Action: Raise `HOLDFAST_KEEP_INBOUND_BYTES` and run `holdfast topology apply`, which creates a new stream.
            Restart the relays once it covers more time than the old one.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-replay-stream-is-too-short'
