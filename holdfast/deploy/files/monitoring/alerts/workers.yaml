# Alerts on worker health, connectivity and message processing. See docs/runbook.md for what to do about each.
groups:
  - name: holdfast-workers
    rules:

      # Needs `absent`, because service discovery drops a pool that has no processes.
      - alert: HoldfastPoolGone
        expr: |-
          sum by (job) (up{job=~"holdfast-.+", installation=""}) == 0
          or absent(up{job="holdfast-payment", installation=""})
          or absent(up{job="holdfast-bank-events", installation=""})
          or absent(up{job="holdfast-escrow", installation=""})
          or absent(up{job="holdfast-payout", installation=""})
          or absent(up{job="holdfast-query", installation=""})
          or absent(up{job="holdfast-relay", installation=""})
          or absent(up{job="holdfast-exporter", installation=""})
          or absent(up{job="holdfast-approvals", installation=""})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No process of {{ $labels.job }} responds'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#all-workers-of-one-type-are-down'

      # A restart takes seconds, an update perhaps a minute.
      - alert: HoldfastProcessDown
        expr: 'up{job=~"holdfast-.+", installation=""} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has not responded for 5 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-process-does-not-answer'

      # An update starts each process once.
      - alert: HoldfastWorkerRestarts
        expr: 'changes(process_start_time_seconds{job=~"holdfast-.+", installation=""}[30m]) > 3'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} was started {{ $value }} times within 30 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-worker-keeps-restarting'

      # Processing continues, but the logs are incomplete.
      - alert: HoldfastLogLinesLost
        expr: 'increase(holdfast_log_lines_lost_total{installation=""}[10m]) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} could not write log lines'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#log-lines-are-lost'

      # The exporter also has this gauge, but consumes no messages.
      - alert: HoldfastDatabaseUnavailable
        expr: 'holdfast_database_available{job=~"holdfast-(payment|bank-events|escrow|payout|query|relay)", installation=""} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} cannot reach its database or the broker'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-database-is-unavailable'

      # The exporter also has this gauge, but never compares clocks.
      - alert: HoldfastClockOff
        expr: 'holdfast_clock_agrees{job=~"holdfast-(payment|bank-events|escrow|payout|query|relay)", installation=""} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The clock of {{ $labels.instance }} of {{ $labels.job }} differs from the database clock'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-clock-is-wrong'
      - alert: HoldfastUnknownDatabaseError
        expr: 'sum(increase(holdfast_unplaced_database_errors_total{installation=""}[30m])) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'PostgreSQL reports errors whose SQLSTATE Holdfast does not know'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-database-reports-an-unknown-error'

      # Suppressed while no broker node responds, so that HoldfastBrokerDown fires once instead of this for every queue.
      - alert: HoldfastQueueWithoutConsumer
        expr: |-
          max by (queue) (holdfast_consumer_connected{installation=""}) == 0
          unless on () (sum(up{job="rabbitmq", installation=""}) == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No process consumes {{ $labels.queue }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-queue-has-no-consumer'

      # Other queues of the process continue. An outage of a few seconds is normal during a broker update.
      - alert: HoldfastQueueWaits
        expr: max by (queue, waits_for, because) (holdfast_queue_waits{installation=""}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.queue }} is blocked on its retry or dead-letter route {{ $labels.waits_for }}: {{ $labels.because }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-queue-is-blocked'

      # A consumer normally reconnects within seconds. A queue with no consumer at all raises
      # HoldfastQueueWithoutConsumer instead.
      - alert: HoldfastConsumerDisconnected
        expr: |-
          holdfast_consumer_connected{installation=""} == 0
          and on (queue) max by (queue) (holdfast_consumer_connected{installation=""}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has not consumed {{ $labels.queue }} for 5 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-consumer-is-disconnected'

      # The exporter reads every few seconds. Ledger alerts are unreliable while its gauges are stale.
      - alert: HoldfastExporterBlind
        expr: holdfast_snapshot_age_seconds{installation=""} > 120
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'The ledger gauges are {{ $value | humanizeDuration }} old'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-exporter-cannot-read-the-database'

      - alert: HoldfastDeadLetters
        expr: 'holdfast_recorded_messages_open{kind="dead_letter", installation=""} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} dead letters are open'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#dead-letters'

      # Too many for a single bad message: the queue's handler is failing.
      - alert: HoldfastManyDeadLetters
        expr: 'sum by (queue) (increase(holdfast_messages_total{becomes="dead_letter", installation=""}[10m])) > 50'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} messages of {{ $labels.queue }} became dead letters within 10 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#many-dead-letters-at-once'

      # In a quiet queue, a single retry can be more than 10%.
      - alert: HoldfastMessagesRetried
        expr: |-
          sum by (queue) (rate(holdfast_messages_total{becomes="retried", installation=""}[15m]))
            > 0.1 * sum by (queue) (rate(holdfast_messages_total{installation=""}[15m]))
          and sum by (queue) (increase(holdfast_messages_total{becomes="retried", installation=""}[15m])) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'More than 10% of the messages in {{ $labels.queue }} fail and are retried'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#many-messages-are-retried'

      - alert: HoldfastOrphans
        expr: 'holdfast_recorded_messages_open{kind="orphan", installation=""} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} messages could not be routed to any queue'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#orphans'

      # Uses the exporter's gauge, because a worker's counter can miss a burst that starts from zero.
      - alert: HoldfastQuarantineRises
        expr: 'delta(holdfast_recorded_messages_open{kind="quarantine", installation=""}[15m]) > 10'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Quarantine has grown by {{ $value | humanize }} messages in 15 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#quarantine-is-growing'

      - alert: HoldfastQuarantineFull
        expr: sum by (bound) (increase(holdfast_quarantine_overflow_total{installation=""}[15m])) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} messages were dropped in 15 minutes because quarantine is full ({{ $labels.bound }})'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#quarantine-is-full'

      # The scan also finds work after an outage, or just ahead of its message. Only a lasting cause needs a person.
      - alert: HoldfastSweepFindsWork
        expr: |-
          sum by (what) (increase(holdfast_swept_total{installation=""}[30m])) > 0
          and sum by (what) (increase(holdfast_swept_total{installation=""}[30m] offset 30m)) > 0
          and sum by (what) (increase(holdfast_swept_total{installation=""}[30m] offset 1h)) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'The overdue scan requeued {{ $value | humanize }} {{ $labels.what }} in 30 minutes, and has found some for over an hour'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-overdue-scan-finds-work'

      # A relay that finds another one at work succeeds at once, so failures need not be continuous. An outage raises
      # HoldfastDatabaseUnavailable instead.
      - alert: HoldfastRelayLoopStalled
        expr: |-
          max by (loop) (
            max_over_time(holdfast_relay_loop_stalled{installation=""}[2m])
            unless on (instance) holdfast_database_available{installation=""} == 0
          ) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: 'The relay loop {{ $labels.loop }} has been failing or hanging for 15 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-relay-loop-is-stalled'

      # The relay's broker user lacks a permission. Stuck work goes undetected meanwhile.
      - alert: HoldfastSweepRefused
        expr: max by (queue) (holdfast_queue_look_refused{installation=""}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'The broker denies the relay access to the length of {{ $labels.queue }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-overdue-scan-lacks-broker-rights'

      # Shops repeat these requests, so nothing is lost, but their checkouts wait. Relays may request
      # /v1/keys every second, which would hide the failures of a quiet shop.
      - alert: HoldfastApiFails
        expr: |-
          sum(rate(holdfast_api_requests_total{status=~"5..", route!="/v1/keys", installation=""}[5m]))
          / sum(rate(holdfast_api_requests_total{route!="/v1/keys", installation=""}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The HTTP API fails {{ $value | humanizePercentage }} of its requests'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-http-api-fails'

      # The page has few requests, so one failure must not be enough.
      - alert: HoldfastSellerPageFails
        expr: |-
          sum(rate(holdfast_seller_page_requests_total{status=~"5..", installation=""}[5m]))
          / sum(rate(holdfast_seller_page_requests_total{installation=""}[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'The seller page fails {{ $value | humanizePercentage }} of its requests'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-seller-page-fails'

      # A missed payout is made late, so this is no emergency.
      - alert: HoldfastSchedulerFails
        expr: max(holdfast_scheduler_fails{installation=""}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Scheduled payouts are not being sent'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#scheduled-payouts-are-not-sent'

      # A burst, such as the scheduled payouts of a day, normally drains sooner.
      - alert: HoldfastPoolBehind
        expr: max by (pool) (holdfast_backlog_oldest_seconds{installation=""}) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Work has waited {{ $value | humanizeDuration }} for the {{ $labels.pool }} pool'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-pool-is-behind'

      # A batch of hundreds takes milliseconds; SQL statements time out after 30 seconds.
      - alert: HoldfastBatchesSlow
        expr: histogram_quantile(0.95, sum by (actor, le) (rate(holdfast_batch_seconds_bucket{installation=""}[15m]))) > 15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The 95th percentile of batch time for {{ $labels.actor }} is {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#batches-are-slow'

      # Holds that fell due since the data loss are not released until the replay ends.
      - alert: HoldfastReplayStuck
        expr: max(holdfast_replay_under_way{installation=""}) > 0 and sum(increase(holdfast_replayed_messages_total{installation=""}[30m])) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'The replay after data loss has made no progress for 30 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-replay-is-stuck'

      # Automatic renewal happens with a third of the lifetime left, so this means that it has failed.
      - alert: HoldfastCertificateExpires
        expr: min by (server) (holdfast_tls_certificate_remaining_seconds{installation=""}) < 10 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The TLS certificate of {{ $labels.server }} expires within 10 days, or has expired'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-tls-certificate-expires'

      # The job runs every six hours. `for` gives it one run after an upgrade or a restore.
      - alert: HoldfastEvidenceOld
        expr: max(holdfast_evidence_age_seconds{installation=""}) > 7 * 3600
        for: 7h
        labels: {severity: warning}
        annotations:
          summary: 'No safeguarding evidence has been written for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-evidence-job-is-overdue'
