# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/broker.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastBrokerDown fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="rabbitmq",instance="a"}'
        values: '0x10'
      - series: 'up{job="rabbitmq",instance="b"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastBrokerDown
        exp_alerts:
          - exp_labels: {severity: critical, job: rabbitmq}
            exp_annotations:
              summary: 'No RabbitMQ node responds'
              runbook_url: 'https://docs.example.com/runbook.html#the-broker-is-down'

  - name: HoldfastBrokerDown stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="rabbitmq",instance="a"}'
        values: '0x10'
      - series: 'up{job="rabbitmq",instance="b"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastBrokerDown
        exp_alerts: []

  - name: HoldfastBrokerNodeDown fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="rabbitmq",instance="a"}'
        values: '0x10'
      - series: 'up{job="rabbitmq",instance="b"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastBrokerNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: rabbitmq, instance: a}
            exp_annotations:
              summary: 'RabbitMQ node a has not responded for 5 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-broker-node-is-down'

  - name: HoldfastBrokerNodeDown stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="rabbitmq",instance="a"}'
        values: '0x3 1x10'
      - series: 'up{job="rabbitmq",instance="b"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastBrokerNodeDown
        exp_alerts: []

  - name: HoldfastBrokerMemoryAlarm fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_alarms_memory_used_watermark{instance="a"}'
        values: '1x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastBrokerMemoryAlarm
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: 'The RabbitMQ node a is above its memory watermark; the whole cluster blocks publishers'
              runbook_url: 'https://docs.example.com/runbook.html#the-broker-is-short-of-memory'

  - name: HoldfastBrokerMemoryAlarm stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_alarms_memory_used_watermark{instance="a"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastBrokerMemoryAlarm
        exp_alerts: []

  - name: HoldfastBrokerDiskAlarm fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_alarms_free_disk_space_watermark{instance="a"}'
        values: '1x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastBrokerDiskAlarm
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: 'The RabbitMQ node a is below its free disk watermark; the whole cluster blocks publishers'
              runbook_url: 'https://docs.example.com/runbook.html#the-broker-is-short-of-disk'

  - name: HoldfastBrokerDiskAlarm stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_alarms_free_disk_space_watermark{instance="a"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastBrokerDiskAlarm
        exp_alerts: []

  - name: HoldfastQueueBacklog fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="payment.intake",vhost="/"}'
        values: '30000x20'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastQueueBacklog
        exp_alerts:
          - exp_labels: {severity: warning, queue: payment.intake}
            exp_annotations:
              summary: '30k messages have waited in payment.intake for 10 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-queue-backs-up'

  - name: HoldfastQueueBacklog stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="payment.intake",vhost="/"}'
        values: '30000x5 100x20'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="holdfast.delay.20",vhost="/"}'
        values: '90000x30'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastQueueBacklog
        exp_alerts: []

  - name: HoldfastDelayQueueStalled fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages{queue="delay.rung.1000",vhost="/"}'
        values: '0 10+10x10'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="delay.rung.1000",vhost="/"}'
        values: '0x11'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastDelayQueueStalled
        exp_alerts:
          - exp_labels: {severity: warning, queue: delay.rung.1000}
            exp_annotations:
              summary: '50 expired messages are stuck in delay.rung.1000'
              runbook_url: 'https://docs.example.com/runbook.html#a-delay-queue-has-stalled'

  - name: HoldfastDelayQueueStalled stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      # Waiting for their time.
      - series: 'rabbitmq_detailed_queue_messages{queue="delay.259200000",vhost="/"}'
        values: '9000x10'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="delay.259200000",vhost="/"}'
        values: '9000x10'
      # Always forwarding some.
      - series: 'rabbitmq_detailed_queue_messages{queue="delay.rung.1000",vhost="/"}'
        values: '53 51 54 52 55 51 53 52 54 51 52'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="delay.rung.1000",vhost="/"}'
        values: '50x10'
      # Held by a consumer.
      - series: 'rabbitmq_detailed_queue_messages{queue="escrow.release",vhost="/"}'
        values: '64x10'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="escrow.release",vhost="/"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastDelayQueueStalled
        exp_alerts: []

  - name: HoldfastShopConsumerStuck fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages{queue="events.one-fails",vhost="/",instance="a"}'
        values: '1x150'
      - series: 'rabbitmq_detailed_queue_consumers{queue="events.one-fails",vhost="/",instance="a"}'
        values: '1x150'
      - series: 'rabbitmq_detailed_queue_messages{queue="events.dead",vhost="/",instance="a"}'
        values: '0x10 4x140'
      - series: 'rabbitmq_detailed_queue_consumers{queue="events.dead",vhost="/",instance="a"}'
        values: '1 0x150'
      - series: 'rabbitmq_detailed_queue_messages{queue="events.new-leader",vhost="/",instance="a"}'
        values: '2x60 stale'
      - series: 'rabbitmq_detailed_queue_consumers{queue="events.new-leader",vhost="/",instance="a"}'
        values: '1 0x59 stale'
      - series: 'rabbitmq_detailed_queue_messages{queue="events.new-leader",vhost="/",instance="b"}'
        values: '_x67 2x90'
      - series: 'rabbitmq_detailed_queue_consumers{queue="events.new-leader",vhost="/",instance="b"}'
        values: '_x67 0x90'
    alert_rule_test:
      - eval_time: 150m
        alertname: HoldfastShopConsumerStuck
        exp_alerts:
          - exp_labels: {severity: warning, queue: 'events.one-fails'}
            exp_annotations:
              summary: 'events.one-fails has not been empty for 2 hours; waiting messages: 1'
              runbook_url: 'https://docs.example.com/runbook.html#a-shops-consumer-is-stuck'
          - exp_labels: {severity: warning, queue: 'events.dead'}
            exp_annotations:
              summary: 'events.dead has not been empty for 2 hours; waiting messages: 4'
              runbook_url: 'https://docs.example.com/runbook.html#a-shops-consumer-is-stuck'
          - exp_labels: {severity: warning, queue: 'events.new-leader'}
            exp_annotations:
              summary: 'events.new-leader has not been empty for 2 hours; waiting messages: 2'
              runbook_url: 'https://docs.example.com/runbook.html#a-shops-consumer-is-stuck'

  - name: HoldfastShopConsumerStuck stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages{queue="events.polls",vhost="/",instance="a"}'
        values: '500x150'
      - series: 'rabbitmq_detailed_queue_consumers{queue="events.polls",vhost="/",instance="a"}'
        values: '0x150'
      - series: 'rabbitmq_detailed_queue_messages{queue="events.catches-up",vhost="/",instance="a"}'
        values: '9x70 0 9x80'
      - series: 'rabbitmq_detailed_queue_consumers{queue="events.catches-up",vhost="/",instance="a"}'
        values: '1x150'
      - series: 'rabbitmq_detailed_queue_messages{queue="payment.intake",vhost="/",instance="a"}'
        values: '9x150'
      - series: 'rabbitmq_detailed_queue_consumers{queue="payment.intake",vhost="/",instance="a"}'
        values: '1x150'
    alert_rule_test:
      - eval_time: 150m
        alertname: HoldfastShopConsumerStuck
        exp_alerts: []

  - name: HoldfastShopDoesNotRead fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="events.shop-1",vhost="/"}'
        values: '200000x70'
    alert_rule_test:
      - eval_time: 61m
        alertname: HoldfastShopDoesNotRead
        exp_alerts:
          - exp_labels: {severity: warning, queue: 'events.shop-1'}
            exp_annotations:
              summary: '200k events are unread in events.shop-1'
              runbook_url: 'https://docs.example.com/runbook.html#a-shop-does-not-read-its-events'

  - name: HoldfastShopDoesNotRead stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="events.shop-1",vhost="/"}'
        values: '200000x30 10x40'
    alert_rule_test:
      - eval_time: 61m
        alertname: HoldfastShopDoesNotRead
        exp_alerts: []

  - name: HoldfastShopQueueFull fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_full_event_queues{job="holdfast-exporter",instance="a"}'
        values: '2x15'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastShopQueueFull
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The event queues of 2 shops have accepted no messages for 10 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-shops-queue-is-full'

  - name: HoldfastShopQueueFull stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_full_event_queues{job="holdfast-exporter",instance="a"}'
        values: '1x5 0x10'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastShopQueueFull
        exp_alerts: []

  - name: HoldfastWebhooksWait fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_webhook_wait_seconds{job="holdfast-exporter",instance="a",waits_for="endpoint"}'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 17m
        alertname: HoldfastWebhooksWait
        exp_alerts:
          - exp_labels: {severity: warning, waits_for: endpoint}
            exp_annotations:
              summary: 'Webhooks have waited 17m 0s for the endpoint'
              runbook_url: 'https://docs.example.com/runbook.html#webhooks-are-not-delivered'

  - name: HoldfastWebhooksWait stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_webhook_wait_seconds{job="holdfast-exporter",instance="a",waits_for="endpoint"}'
        values: '0+60x5 0+60x5 0+60x8'
    alert_rule_test:
      - eval_time: 17m
        alertname: HoldfastWebhooksWait
        exp_alerts: []

  - name: HoldfastExchangeRefuses fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_publishes_not_taken_total{job="holdfast-escrow",instance="a",exchange="holdfast.deliver",outcome="missing"}'
        values: '0 1+1x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastExchangeRefuses
        exp_alerts:
          - exp_labels: {severity: critical, exchange: holdfast.deliver, outcome: missing}
            exp_annotations:
              summary: 'Publishing to holdfast.deliver fails: missing'
              runbook_url: 'https://docs.example.com/runbook.html#an-exchange-is-missing-or-forbidden'

  - name: HoldfastExchangeRefuses stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_publishes_not_taken_total{job="holdfast-escrow",instance="a",exchange="holdfast.deliver",outcome="missing"}'
        values: '0x10'
      - series: 'holdfast_publishes_not_taken_total{job="holdfast-escrow",instance="a",exchange="holdfast.events",outcome="refused"}'
        values: '0+9x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastExchangeRefuses
        exp_alerts: []

  - name: HoldfastReplayStreamShort fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_replay_stream_shortfall_seconds{job="holdfast-relay",instance="a",stream="s"}'
        values: '28800x40'
    alert_rule_test:
      - eval_time: 35m
        alertname: HoldfastReplayStreamShort
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The replay stream covers 8h 0m 0s less than HOLDFAST_KEEP_INBOUND_SECONDS'
              runbook_url: 'https://docs.example.com/runbook.html#the-replay-stream-is-too-short'

  - name: HoldfastReplayStreamShort stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_replay_stream_shortfall_seconds{job="holdfast-relay",instance="a",stream="s"}'
        values: '0x20 860x10 0x10'
    alert_rule_test:
      - eval_time: 31m
        alertname: HoldfastReplayStreamShort
        exp_alerts: []
