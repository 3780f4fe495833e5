# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/workers.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastPoolGone fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-payment",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-relay",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-exporter",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-approvals",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-bank-events",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-query",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-payout",instance="a"}'
        values: '1x3 0x16'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastPoolGone
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast-payout}
            exp_annotations:
              summary: 'No process of holdfast-payout responds'
              runbook_url: 'https://docs.example.com/runbook.html#all-workers-of-one-type-are-down'
          - exp_labels: {severity: critical, job: holdfast-escrow}
            exp_annotations:
              summary: 'No process of holdfast-escrow responds'
              runbook_url: 'https://docs.example.com/runbook.html#all-workers-of-one-type-are-down'

  - name: HoldfastPoolGone stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-payment",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-escrow",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-payout",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-relay",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-exporter",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-approvals",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-bank-events",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-query",instance="a"}'
        values: '1x20'
      - series: 'up{job="holdfast-payout",instance="b"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastPoolGone
        exp_alerts: []

  - name: HoldfastProcessDown fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-escrow",instance="host:9464"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastProcessDown
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast-escrow, instance: 'host:9464'}
            exp_annotations:
              summary: 'host:9464 of holdfast-escrow has not responded for 5 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-process-does-not-answer'

  - name: HoldfastProcessDown stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-escrow",instance="host:9464"}'
        values: '0x3 1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastProcessDown
        exp_alerts: []

  - name: HoldfastWorkerRestarts fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'process_start_time_seconds{job="holdfast-relay",instance="host:9464"}'
        values: '100+60x5 400x20'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastWorkerRestarts
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast-relay, instance: 'host:9464'}
            exp_annotations:
              summary: 'host:9464 of holdfast-relay was started 5 times within 30 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-worker-keeps-restarting'

  - name: HoldfastWorkerRestarts stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'process_start_time_seconds{job="holdfast-relay",instance="host:9464"}'
        values: '100 160x25'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastWorkerRestarts
        exp_alerts: []

  - name: HoldfastLogLinesLost fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_log_lines_lost_total{job="holdfast-escrow",instance="host:9464"}'
        values: '0x5 12x5'
    alert_rule_test:
      - eval_time: 7m
        alertname: HoldfastLogLinesLost
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast-escrow, instance: 'host:9464'}
            exp_annotations:
              summary: 'host:9464 of holdfast-escrow could not write log lines'
              runbook_url: 'https://docs.example.com/runbook.html#log-lines-are-lost'

  - name: HoldfastLogLinesLost stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_log_lines_lost_total{job="holdfast-escrow",instance="host:9464"}'
        values: '12x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastLogLinesLost
        exp_alerts: []

  - name: HoldfastDatabaseUnavailable fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_database_available{job="holdfast-payment",instance="host:9464"}'
        values: '1x3 0x10'
    alert_rule_test:
      - eval_time: 7m
        alertname: HoldfastDatabaseUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast-payment, instance: 'host:9464'}
            exp_annotations:
              summary: 'host:9464 of holdfast-payment cannot reach its database or the broker'
              runbook_url: 'https://docs.example.com/runbook.html#the-database-is-unavailable'

  - name: HoldfastDatabaseUnavailable stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_database_available{job="holdfast-payment",instance="host:9464"}'
        values: '1 0 1x10'
      - series: 'holdfast_database_available{job="holdfast-exporter",instance="host:9465"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 7m
        alertname: HoldfastDatabaseUnavailable
        exp_alerts: []

  - name: HoldfastUnknownDatabaseError fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_unplaced_database_errors_total{job="holdfast-payment",instance="a"}'
        values: '0x5 1x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastUnknownDatabaseError
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'PostgreSQL reports errors whose SQLSTATE Holdfast does not know'
              runbook_url: 'https://docs.example.com/runbook.html#the-database-reports-an-unknown-error'

  - name: HoldfastUnknownDatabaseError stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_unplaced_database_errors_total{job="holdfast-payment",instance="a"}'
        values: '3x60'
    alert_rule_test:
      - eval_time: 50m
        alertname: HoldfastUnknownDatabaseError
        exp_alerts: []

  - name: HoldfastQueueWithoutConsumer fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_consumer_connected{queue="escrow.release",instance="a"}'
        values: '0x10'
      - series: 'holdfast_consumer_connected{queue="escrow.release",instance="b"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastQueueWithoutConsumer
        exp_alerts:
          - exp_labels: {severity: critical, queue: escrow.release}
            exp_annotations:
              summary: 'No process consumes escrow.release'
              runbook_url: 'https://docs.example.com/runbook.html#a-queue-has-no-consumer'

  - name: HoldfastQueueWithoutConsumer stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_consumer_connected{queue="escrow.release",instance="a"}'
        values: '0x10'
      - series: 'holdfast_consumer_connected{queue="escrow.release",instance="b"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastQueueWithoutConsumer
        exp_alerts: []

  # Twenty-two pages for one broker that is away would hide which it is.
  - name: HoldfastQueueWithoutConsumer stays quiet while no node of the broker answers
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_consumer_connected{queue="escrow.release",instance="a"}'
        values: '0x20'
      - series: 'holdfast_consumer_connected{queue="escrow.hold",instance="a"}'
        values: '0x20'
      - series: 'up{job="rabbitmq",instance="r1"}'
        values: '0x5 1x15'
      - series: 'up{job="rabbitmq",instance="r2"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastQueueWithoutConsumer
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastQueueWithoutConsumer
        exp_alerts:
          - exp_labels: {severity: critical, queue: escrow.hold}
            exp_annotations:
              summary: 'No process consumes escrow.hold'
              runbook_url: 'https://docs.example.com/runbook.html#a-queue-has-no-consumer'
          - exp_labels: {severity: critical, queue: escrow.release}
            exp_annotations:
              summary: 'No process consumes escrow.release'
              runbook_url: 'https://docs.example.com/runbook.html#a-queue-has-no-consumer'

  - name: HoldfastConsumerDisconnected fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_consumer_connected{job="holdfast-escrow",instance="a",queue="escrow.release"}'
        values: '0x10'
      - series: 'holdfast_consumer_connected{job="holdfast-escrow",instance="b",queue="escrow.release"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastConsumerDisconnected
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast-escrow, instance: a, queue: escrow.release}
            exp_annotations:
              summary: 'a of holdfast-escrow has not consumed escrow.release for 5 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-consumer-is-disconnected'

  - name: HoldfastConsumerDisconnected stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_consumer_connected{job="holdfast-escrow",instance="a",queue="escrow.release"}'
        values: '0x3 1x10'
      - series: 'holdfast_consumer_connected{job="holdfast-escrow",instance="b",queue="escrow.release"}'
        values: '1x13'
      # Of this one nobody consumes; that is another alert.
      - series: 'holdfast_consumer_connected{job="holdfast-escrow",instance="a",queue="escrow.hold"}'
        values: '0x13'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastConsumerDisconnected
        exp_alerts: []

  - name: HoldfastApiFails fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_requests_total{route="/v1/order.paid",status="200"}'
        values: '0+90x20'
      - series: 'holdfast_api_requests_total{route="/v1/order.paid",status="503"}'
        values: '0+10x20'
      # The checks of two relays.
      - series: 'holdfast_api_requests_total{route="/v1/keys",status="200"}'
        values: '0+120x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastApiFails
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The HTTP API fails 10% of its requests'
              runbook_url: 'https://docs.example.com/runbook.html#the-http-api-fails'

  - name: HoldfastApiFails stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_requests_total{route="/v1/order.paid",status="422"}'
        values: '0+99x20'
      - series: 'holdfast_api_requests_total{route="/v1/order.paid",status="503"}'
        values: '0+1x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastApiFails
        exp_alerts: []

  - name: HoldfastSellerPageFails fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_seller_page_requests_total{route="/",status="200"}'
        values: '0+90x20'
      - series: 'holdfast_seller_page_requests_total{route="/",status="503"}'
        values: '0+10x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastSellerPageFails
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The seller page fails 10% of its requests'
              runbook_url: 'https://docs.example.com/runbook.html#the-seller-page-fails'

  - name: HoldfastSellerPageFails stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_seller_page_requests_total{route="/",status="422"}'
        values: '0+99x20'
      - series: 'holdfast_seller_page_requests_total{route="/",status="503"}'
        values: '0+1x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastSellerPageFails
        exp_alerts: []

  - name: HoldfastSchedulerFails fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_scheduler_fails'
        values: '1x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastSchedulerFails
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'Scheduled payouts are not being sent'
              runbook_url: 'https://docs.example.com/runbook.html#scheduled-payouts-are-not-sent'

  - name: HoldfastSchedulerFails stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_scheduler_fails'
        values: '1x10 0x10'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastSchedulerFails
        exp_alerts: []

  - name: HoldfastExporterBlind fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_snapshot_age_seconds'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastExporterBlind
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The ledger gauges are 14m 0s old'
              runbook_url: 'https://docs.example.com/runbook.html#the-exporter-cannot-read-the-database'

  - name: HoldfastExporterBlind stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_snapshot_age_seconds'
        values: '10 70 130 190 250 5x20'
    alert_rule_test:
      - eval_time: 8m
        alertname: HoldfastExporterBlind
        exp_alerts: []

  - name: HoldfastDeadLetters fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_recorded_messages_open{kind="dead_letter"}'
        values: '3x10'
      - series: 'holdfast_recorded_messages_open{kind="orphan"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, kind: dead_letter}
            exp_annotations:
              summary: '3 dead letters are open'
              runbook_url: 'https://docs.example.com/runbook.html#dead-letters'

  - name: HoldfastDeadLetters stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_recorded_messages_open{kind="dead_letter"}'
        values: '0x10'
      - series: 'holdfast_recorded_messages_open{kind="quarantine"}'
        values: '9x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastDeadLetters
        exp_alerts: []

  - name: HoldfastManyDeadLetters fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_messages_total{queue="payment.intake",becomes="dead_letter",instance="a"}'
        values: '0+5x20'
      - series: 'holdfast_messages_total{queue="payment.intake",becomes="dead_letter",instance="b"}'
        values: '0+5x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastManyDeadLetters
        exp_alerts:
          - exp_labels: {severity: critical, queue: payment.intake}
            exp_annotations:
              summary: '100 messages of payment.intake became dead letters within 10 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#many-dead-letters-at-once'

  - name: HoldfastManyDeadLetters stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_messages_total{queue="payment.intake",becomes="dead_letter",instance="a"}'
        values: '0+1x20'
      - series: 'holdfast_messages_total{queue="payment.intake",becomes="done",instance="a"}'
        values: '0+900x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastManyDeadLetters
        exp_alerts: []

  - name: HoldfastMessagesRetried fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_messages_total{queue="payout.bank",becomes="retried"}'
        values: '0+5x60'
      - series: 'holdfast_messages_total{queue="payout.bank",becomes="done"}'
        values: '0+10x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastMessagesRetried
        exp_alerts:
          - exp_labels: {severity: warning, queue: payout.bank}
            exp_annotations:
              summary: 'More than 10% of the messages in payout.bank fail and are retried'
              runbook_url: 'https://docs.example.com/runbook.html#many-messages-are-retried'

  - name: HoldfastMessagesRetried stays quiet for a few retries in a quiet queue
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_messages_total{queue="escrow.dispute",becomes="retried"}'
        values: '0x4 1x9 2x9 3x9'
      - series: 'holdfast_messages_total{queue="escrow.dispute",becomes="done"}'
        values: '0x4 1x9 2x9 3x9'
    alert_rule_test:
      - eval_time: 30m
        alertname: HoldfastMessagesRetried
        exp_alerts: []

  - name: HoldfastMessagesRetried stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_messages_total{queue="payout.bank",becomes="retried"}'
        values: '0+1x60'
      - series: 'holdfast_messages_total{queue="payout.bank",becomes="done"}'
        values: '0+100x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastMessagesRetried
        exp_alerts: []

  - name: HoldfastOrphans fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_recorded_messages_open{kind="orphan"}'
        values: '2x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastOrphans
        exp_alerts:
          - exp_labels: {severity: warning, kind: orphan}
            exp_annotations:
              summary: '2 messages could not be routed to any queue'
              runbook_url: 'https://docs.example.com/runbook.html#orphans'

  - name: HoldfastOrphans stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_recorded_messages_open{kind="orphan"}'
        values: '0x10'
      - series: 'holdfast_recorded_messages_open{kind="dead_letter"}'
        values: '2x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastOrphans
        exp_alerts: []

  - name: HoldfastQuarantineRises fires
    # No sample lies at the beginning of the 15 minutes: Prometheus 3 leaves that moment out, 2 takes it in.
    interval: 4m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_recorded_messages_open{kind="quarantine"}'
        values: '7x2 87x5'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastQuarantineRises
        exp_alerts:
          - exp_labels: {severity: warning, kind: quarantine}
            exp_annotations:
              summary: 'Quarantine has grown by 100 messages in 15 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#quarantine-is-growing'

  - name: HoldfastQuarantineRises stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_recorded_messages_open{kind="quarantine"}'
        values: '107x9 112x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastQuarantineRises
        exp_alerts: []

  - name: HoldfastQuarantineFull fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_quarantine_overflow_total{bound="sender"}'
        values: '0+4x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastQuarantineFull
        exp_alerts:
          - exp_labels: {severity: warning, bound: sender}
            exp_annotations:
              summary: '60 messages were dropped in 15 minutes because quarantine is full (sender)'
              runbook_url: 'https://docs.example.com/runbook.html#quarantine-is-full'

  - name: HoldfastQuarantineFull stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_quarantine_overflow_total{bound="sender"}'
        values: '40x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastQuarantineFull
        exp_alerts: []

  - name: HoldfastSweepFindsWork fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_swept_total{what="overdue_holds"}'
        values: '0+1x100'
    alert_rule_test:
      - eval_time: 95m
        alertname: HoldfastSweepFindsWork
        exp_alerts:
          - exp_labels: {severity: warning, what: overdue_holds}
            exp_annotations:
              summary: 'The overdue scan requeued 30 overdue_holds in 30 minutes, and has found some for over an hour'
              runbook_url: 'https://docs.example.com/runbook.html#the-overdue-scan-finds-work'

  - name: HoldfastSweepFindsWork stays quiet after one outage
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_swept_total{what="overdue_holds"}'
        values: '0x50 10+10x30 310x20'
    alert_rule_test:
      - eval_time: 95m
        alertname: HoldfastSweepFindsWork
        exp_alerts: []

  - name: HoldfastSweepRefused fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_queue_look_refused{queue="escrow.release"}'
        values: '0x5 1x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastSweepRefused
        exp_alerts:
          - exp_labels: {severity: critical, queue: escrow.release}
            exp_annotations:
              summary: 'The broker denies the relay access to the length of escrow.release'
              runbook_url: 'https://docs.example.com/runbook.html#the-overdue-scan-lacks-broker-rights'

  - name: HoldfastSweepRefused stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_queue_look_refused{queue="escrow.release"}'
        values: '0x5 1 0x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastSweepRefused
        exp_alerts: []

  - name: HoldfastPoolBehind fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_backlog_oldest_seconds{pool="payout",work="attempts"}'
        values: '0 90x15'
      - series: 'holdfast_backlog_oldest_seconds{pool="escrow",work="holds"}'
        values: '2x16'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastPoolBehind
        exp_alerts:
          - exp_labels: {severity: warning, pool: payout}
            exp_annotations:
              summary: 'Work has waited 1m 30s for the payout pool'
              runbook_url: 'https://docs.example.com/runbook.html#a-pool-is-behind'

  - name: HoldfastPoolBehind stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_backlog_oldest_seconds{pool="payout",work="attempts"}'
        values: '0x6 60+60x8 0'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastPoolBehind
        exp_alerts: []

  - name: HoldfastBatchesSlow fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_batch_seconds_bucket{actor="hold_funds",le="15"}'
        values: '0x60'
      - series: 'holdfast_batch_seconds_bucket{actor="hold_funds",le="60"}'
        values: '0+10x60'
      - series: 'holdfast_batch_seconds_bucket{actor="hold_funds",le="+Inf"}'
        values: '0+10x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastBatchesSlow
        exp_alerts:
          - exp_labels: {severity: warning, actor: hold_funds}
            exp_annotations:
              summary: 'The 95th percentile of batch time for hold_funds is 57.75s'
              runbook_url: 'https://docs.example.com/runbook.html#batches-are-slow'

  - name: HoldfastBatchesSlow stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_batch_seconds_bucket{actor="hold_funds",le="0.1"}'
        values: '0+10x60'
      - series: 'holdfast_batch_seconds_bucket{actor="hold_funds",le="60"}'
        values: '0+10x60'
      - series: 'holdfast_batch_seconds_bucket{actor="hold_funds",le="+Inf"}'
        values: '0+10x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastBatchesSlow
        exp_alerts: []

  - name: HoldfastClockOff fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_clock_agrees{job="holdfast-escrow",instance="host:9464"}'
        values: '1x3 0x10'
      - series: 'holdfast_clock_agrees{job="holdfast-payment",instance="host:9463"}'
        values: '1x13'
    alert_rule_test:
      - eval_time: 8m
        alertname: HoldfastClockOff
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast-escrow, instance: 'host:9464'}
            exp_annotations:
              summary: 'The clock of host:9464 of holdfast-escrow differs from the database clock'
              runbook_url: 'https://docs.example.com/runbook.html#a-clock-is-wrong'

  - name: HoldfastClockOff stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_clock_agrees{job="holdfast-escrow",instance="host:9464"}'
        values: '1x10'
      - series: 'holdfast_clock_agrees{job="holdfast-exporter",instance="host:9470"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 8m
        alertname: HoldfastClockOff
        exp_alerts: []

  - name: HoldfastQueueWaits fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_queue_waits{job="holdfast-payment",instance="a",queue="payment.match",waits_for="payment.match.XQ",because="unroutable"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastQueueWaits
        exp_alerts:
          - exp_labels: {severity: critical, queue: payment.match, waits_for: payment.match.XQ, because: unroutable}
            exp_annotations:
              summary: 'payment.match is blocked on its retry or dead-letter route payment.match.XQ: unroutable'
              runbook_url: 'https://docs.example.com/runbook.html#a-queue-is-blocked'

  - name: HoldfastQueueWaits stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_queue_waits{job="holdfast-payment",instance="a",queue="payment.match",waits_for="payment.match.XQ",because="unroutable"}'
        values: '1 stale'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastQueueWaits
        exp_alerts: []

  - name: HoldfastReplayStuck fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_replay_under_way{job="holdfast-relay",instance="a"}'
        values: '1x60'
      - series: 'holdfast_replayed_messages_total{job="holdfast-relay",instance="a"}'
        values: '70x60'
    alert_rule_test:
      - eval_time: 50m
        alertname: HoldfastReplayStuck
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The replay after data loss has made no progress for 30 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-replay-is-stuck'

  - name: HoldfastReplayStuck stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_replay_under_way{job="holdfast-relay",instance="a"}'
        values: '1x60'
      - series: 'holdfast_replayed_messages_total{job="holdfast-relay",instance="a"}'
        values: '0+500x60'
    alert_rule_test:
      - eval_time: 50m
        alertname: HoldfastReplayStuck
        exp_alerts: []

  - name: HoldfastCertificateExpires fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_tls_certificate_remaining_seconds{server="api",instance="renewed"}'
        values: '7000000x40'
      - series: 'holdfast_tls_certificate_remaining_seconds{server="api",instance="stale"}'
        values: '860000x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, server: api}
            exp_annotations:
              summary: 'The TLS certificate of api expires within 10 days, or has expired'
              runbook_url: 'https://docs.example.com/runbook.html#a-tls-certificate-expires'

  - name: HoldfastCertificateExpires stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_tls_certificate_remaining_seconds{server="api"}'
        values: '870000x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastCertificateExpires
        exp_alerts: []

  - name: HoldfastRelayLoopStalled fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_relay_loop_stalled{instance="a",loop="sweep"}'
        values: '1x8 0 1x12'
      - series: 'holdfast_database_available{instance="a"}'
        values: '1x22'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastRelayLoopStalled
        exp_alerts:
          - exp_labels: {severity: critical, loop: sweep}
            exp_annotations:
              summary: 'The relay loop sweep has been failing or hanging for 15 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#a-relay-loop-is-stalled'

  - name: HoldfastRelayLoopStalled stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_relay_loop_stalled{instance="a",loop="sweep"}'
        values: '0x5 1x8 0x10'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastRelayLoopStalled
        exp_alerts: []

  - name: HoldfastRelayLoopStalled stays quiet in an outage
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_relay_loop_stalled{instance="a",loop="sweep"}'
        values: '1x22'
      - series: 'holdfast_database_available{instance="a"}'
        values: '0x22'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastRelayLoopStalled
        exp_alerts: []

  - name: HoldfastEvidenceOld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_evidence_age_seconds{job="holdfast-exporter"}'
        values: '0+60x900'
    alert_rule_test:
      - eval_time: 900m
        alertname: HoldfastEvidenceOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No safeguarding evidence has been written for 15h 0m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#the-evidence-job-is-overdue'

  - name: HoldfastEvidenceOld stays quiet until the first run after an upgrade
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_evidence_age_seconds{job="holdfast-exporter"}'
        values: '9000000+60x360'
    alert_rule_test:
      - eval_time: 360m
        alertname: HoldfastEvidenceOld
        exp_alerts: []
