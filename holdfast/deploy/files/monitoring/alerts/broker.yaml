# Alerts on the metrics of RabbitMQ's rabbitmq_prometheus plugin. See docs/runbook.md for what to do about each.
groups:
  - name: holdfast-broker
    rules:

      - alert: HoldfastBrokerDown
        expr: 'sum by (job) (up{job="rabbitmq", installation=""}) == 0 or absent(up{job="rabbitmq", installation=""})'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No RabbitMQ node responds'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-broker-is-down'

      - alert: HoldfastBrokerNodeDown
        expr: 'up{job="rabbitmq", installation=""} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'RabbitMQ node {{ $labels.instance }} has not responded for 5 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-broker-node-is-down'

      - alert: HoldfastBrokerMemoryAlarm
        expr: rabbitmq_alarms_memory_used_watermark{installation=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The RabbitMQ node {{ $labels.instance }} is above its memory watermark; the whole cluster blocks publishers'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-broker-is-short-of-memory'

      - alert: HoldfastBrokerDiskAlarm
        expr: rabbitmq_alarms_free_disk_space_watermark{installation=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The RabbitMQ node {{ $labels.instance }} is below its free disk watermark; the whole cluster blocks publishers'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-broker-is-short-of-disk'

      # Work queues only: delay queues hold messages for days by design.
      - alert: HoldfastQueueBacklog
        expr: 'sum by (queue) (rabbitmq_detailed_queue_messages_ready{queue=~"(payment|escrow|payout)[.][a-z]+", installation=""}) > 20000'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} messages have waited in {{ $labels.queue }} for 10 minutes'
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
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shops-consumer-is-stuck'

      # The queue is full at one million events; further events then wait in the outbox.
      - alert: HoldfastShopDoesNotRead
        expr: 'sum by (queue) (rabbitmq_detailed_queue_messages_ready{queue=~"events[.].+", installation=""}) > 100000'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} events are unread in {{ $labels.queue }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shop-does-not-read-its-events'

      # The relay probes a full queue with one message a minute. Other shops are not affected.
      - alert: HoldfastShopQueueFull
        expr: max(holdfast_full_event_queues{installation=""}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The event queues of {{ $value }} shops have accepted no messages for 10 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shops-queue-is-full'

      # An event's second retry comes after five minutes, and its third after half an hour more.
      - alert: HoldfastWebhooksWait
        expr: 'max by (waits_for) (holdfast_webhook_wait_seconds{installation=""}) > 600'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Webhooks have waited {{ $value | humanizeDuration }} for the {{ $labels.waits_for }}'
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
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#an-exchange-is-missing-or-forbidden'

      # The shortfall is 0 while the stream is young. Relays measure it every five minutes.
      - alert: HoldfastReplayStreamShort
        expr: max(holdfast_replay_stream_shortfall_seconds{installation=""}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The replay stream covers {{ $value | humanizeDuration }} less than HOLDFAST_KEEP_INBOUND_SECONDS'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-replay-stream-is-too-short'
