# Alerts on worker health, connectivity and message processing.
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
          description: >-
            No process of this type answers Prometheus.

            Action: Request `/livez` directly. If that works, fix the network path from Prometheus. Otherwise start the
            processes; `kill -9` is safe for hung ones.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#all-workers-of-one-type-are-down'

      # A restart takes seconds, an update perhaps a minute.
      - alert: HoldfastProcessDown
        expr: 'up{job=~"holdfast-.+", installation=""} == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has not responded for 5 minutes'
          description: >-
            One process is down, hung or unreachable.

            Action: Read its last log lines, and restart it.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-process-does-not-answer'

      # An update starts each process once.
      - alert: HoldfastWorkerRestarts
        expr: 'changes(process_start_time_seconds{job=~"holdfast-.+", installation=""}[30m]) > 3'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} was started {{ $value }} times within 30 minutes'
          description: >-
            A process exits soon after starting.

            Action: For exit code 2, fix the setting that its last log line names. For exit code 1, read the line before
            `worker_ended`. If the system killed it, check its memory limit.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-worker-keeps-restarting'

      # Processing continues, but the logs are incomplete.
      - alert: HoldfastLogLinesLost
        expr: 'increase(holdfast_log_lines_lost_total{installation=""}[10m]) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} could not write log lines'
          description: >-
            A process cannot write to standard error.

            Action: Free disk space or restart the log collector. If the pipe was closed, restart the process.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#log-lines-are-lost'

      # The exporter also has this gauge, but consumes no messages.
      - alert: HoldfastDatabaseUnavailable
        expr: 'holdfast_database_available{job=~"holdfast-(payment|bank-events|escrow|payout|query|relay)", installation=""} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} cannot reach its database or the broker'
          description: >-
            Workers cannot use the database or the broker, and have paused (`work_suspended`).

            Action: Follow `holdfast doctor` on an affected machine. If the server is frozen, fence it and promote the
            standby. After a restore or a lossy failover, read docs/operate/recover.md before payout workers reconnect.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-database-is-unavailable'

      # The exporter also has this gauge, but never compares clocks.
      - alert: HoldfastClockOff
        expr: 'holdfast_clock_agrees{job=~"holdfast-(payment|bank-events|escrow|payout|query|relay)", installation=""} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The clock of {{ $labels.instance }} of {{ $labels.job }} differs from the database clock'
          description: >-
            A worker's clock and the database's differ by more than `HOLDFAST_CLOCK_MAX_OFFSET_SECONDS` (`clock_off`).
            New holds keep a wrong release time: late if the database is ahead, early if it is behind.

            Action: Compare `holdfast_clock_offset_seconds` across processes, and fix NTP. If the database was behind,
            replay the quarantine's `stale_timestamp` and `bad_signature` messages. If quarantine overflowed, run
            `holdfast recover replay` with `--since` set to the start of the problem.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-clock-is-wrong'
      - alert: HoldfastUnknownDatabaseError
        expr: 'sum(increase(holdfast_unplaced_database_errors_total{installation=""}[30m])) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'PostgreSQL reports errors whose SQLSTATE Holdfast does not know'
          description: >-
            PostgreSQL returned an unclassified SQLSTATE (`sqlstate_unplaced`).

            Action: Fix the error in the server's log, replay any dead letters, and report the code to the maintainers.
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
          description: >-
            Workers are running, but none consumes this queue.

            Action: Read their log. For `queue_missing`, run `holdfast topology apply`. For `queue_access_refused`,
            restore the user's permissions. For `consumer_connection_lost`, check the connection limits and the node
            that leads the queue.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-queue-has-no-consumer'

      # Other queues of the process continue. An outage of a few seconds is normal during a broker update.
      - alert: HoldfastQueueWaits
        expr: max by (queue, waits_for, because) (holdfast_queue_waits{installation=""}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.queue }} is blocked on its retry or dead-letter route {{ $labels.waits_for }}: {{ $labels.because }}'
          description: >-
            A worker has paused a queue (`queue_waits`), because RabbitMQ refuses to move a failed message out of it.
            Its messages are redelivered every 15 minutes, and become dead letters after a day.

            Action: Read the label `because`. For `unroutable` or `missing`, run `holdfast topology apply`. For
            `refused`, remove the policy that limits the target queue, and check that a relay drains it. For
            `forbidden`, import the broker users again. For `unknown`, restore the cluster's quorum. If `waits_for` is
            `the database`, read `failure_not_recorded` in the log.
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
          description: >-
            One process has stopped consuming a queue that others still consume.

            Action: Read `consumer_connection_lost` in its log. Restart it if the broker is reachable and it does not
            reconnect.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-consumer-is-disconnected'

      # The exporter reads every few seconds. Ledger alerts are unreliable while its gauges are stale.
      - alert: HoldfastExporterBlind
        expr: holdfast_snapshot_age_seconds{installation=""} > 120
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'The ledger gauges are {{ $value | humanizeDuration }} old'
          description: >-
            The exporter cannot read the database, so alerts on holds, transfers and the outbox cannot fire.

            Action: Fix the error in its log event `books_not_read`, usually the connection or a missing right.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-exporter-cannot-read-the-database'

      - alert: HoldfastDeadLetters
        expr: 'holdfast_recorded_messages_open{kind="dead_letter", installation=""} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} dead letters are open'
          description: >-
            A message failed all its attempts. It has no effect until you replay it, which is always safe.

            Action: Fix the error in `holdfast quarantine list --kind dead_letter` or the log event `message_failed`,
            and run `holdfast quarantine replay` with the message's id, or with `--kind dead_letter` and its `--reason`.
            Inform the shop before you discard one of its events.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#dead-letters'

      # Too many for a single bad message: the queue's handler is failing.
      - alert: HoldfastManyDeadLetters
        expr: 'sum by (queue) (increase(holdfast_messages_total{becomes="dead_letter", installation=""}[10m])) > 50'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} messages of {{ $labels.queue }} became dead letters within 10 minutes'
          description: >-
            A whole queue is failing.

            Action: Call a developer. Roll back or stop the affected workers, so that messages wait instead of failing.
            Then replay the dead letters.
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
          description: >-
            Over 10% of a queue's messages fail and are retried.

            Action: Read `error` and `where` in the log event `message_failed`. For timeouts, look for a blocking
            session (runbook: Batches are slow).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#many-messages-are-retried'

      - alert: HoldfastOrphans
        expr: 'holdfast_recorded_messages_open{kind="orphan", installation=""} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} messages could not be routed to any queue'
          description: >-
            An internal command or timer was set aside because its queue does not exist.

            Action: Run `holdfast topology apply`, then `holdfast quarantine replay --kind orphan --reason orphan --why
            …`. If the queue is not Holdfast's, discard the message and review who can publish to `holdfast.deliver`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#orphans'

      # Uses the exporter's gauge, because a worker's counter can miss a burst that starts from zero.
      - alert: HoldfastQuarantineRises
        expr: 'delta(holdfast_recorded_messages_open{kind="quarantine", installation=""}[15m]) > 10'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Quarantine has grown by {{ $value | humanize }} messages in 15 minutes'
          description: >-
            Invalid or unauthenticated messages are arriving (`message_quarantined`). A real order among them is not
            booked.

            Action: Read the reasons in `holdfast quarantine list --kind quarantine`. Fix the cause, and run `holdfast
            quarantine replay` with that `--reason`, first with `--dry-run`. Discard the rest. If a sender denies the
            messages, review who can publish to `holdfast.inbound`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#quarantine-is-growing'

      - alert: HoldfastQuarantineFull
        expr: sum by (bound) (increase(holdfast_quarantine_overflow_total{installation=""}[15m])) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} messages were dropped in 15 minutes because quarantine is full ({{ $labels.bound }})'
          description: >-
            A quarantine limit is reached (`quarantine_full`), so further unauthenticated messages are counted and
            dropped. A bank's signed messages are always stored.

            Action: `holdfast quarantine overflow` shows the senders. Block an abusive one at the broker, and replay or
            discard records to free space. Tell a legitimate one at once to republish its dropped events.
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
          description: >-
            In each of the last three half hours, the relay resent overdue work. Something is losing messages.

            Action: Run `holdfast topology verify` to find missing queues, or policies that drop messages. Check for a
            stalled delay queue and for restarting workers.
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
          description: >-
            One of the relay's periodic jobs keeps failing, or hangs. The others continue.

            Action: Fix the cause that it logs, usually as `loop_failing` or `sweep_job_failed`. If it logs none,
            restart it. For `chain_export_damaged`, restore `chain-heads.jsonl` from your copy, or remove the bad line.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-relay-loop-is-stalled'

      # The relay's broker user lacks a permission. Stuck work goes undetected meanwhile.
      - alert: HoldfastSweepRefused
        expr: max by (queue) (holdfast_queue_look_refused{installation=""}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'The broker denies the relay access to the length of {{ $labels.queue }}'
          description: >-
            RabbitMQ 4.3 denies the relay a queue's length (`queue_depth_refused`), so work whose message that queue
            lost stays stuck.

            Action: Run `holdfast init` again, or import the broker users with their passwords
            (docs/operate/deploying.md).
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
          description: >-
            Over 5% of shops' requests get a 5xx status.

            Action: Request `/readyz` of `api`, and read `api_request_failed` in its log. If
            `holdfast_api_requests_in_progress` is at its limit, the workers are behind. If disputes fail, run `holdfast
            releases pause --why …`, because the relays' API check may still pass.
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
          description: >-
            Over 5% of sellers' requests get a 5xx status.

            Action: Request `/readyz` of `sellers`, and read its log.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-seller-page-fails'

      # A missed payout is made late, so this is no emergency.
      - alert: HoldfastSchedulerFails
        expr: max(holdfast_scheduler_fails{installation=""}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Scheduled payouts are not being sent'
          description: >-
            For 15 minutes `sellers` could not read the payout schedules or publish their runs.

            Action: Request its `/readyz`, and read `scheduler_failed` in its log. If `scheduled_payouts_sent` has
            `unconfirmed` above 0, check whether `payout.withdrawal` is full, and import the broker users again.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#scheduled-payouts-are-not-sent'

      # A burst, such as the scheduled payouts of a day, normally drains sooner.
      - alert: HoldfastPoolBehind
        expr: max by (pool) (holdfast_backlog_oldest_seconds{installation=""}) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Work has waited {{ $value | humanizeDuration }} for the {{ $labels.pool }} pool'
          description: >-
            For ten minutes, the pool's oldest work has been over a minute old. It is late, and not lost.

            Action: `holdfast doctor` names the work. If the pool is busy, add processes (docs/operate/scaling.md). If
            it is idle, read its logs, and run `holdfast quarantine list --kind dead_letter`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-pool-is-behind'

      # A batch of hundreds takes milliseconds; SQL statements time out after 30 seconds.
      - alert: HoldfastBatchesSlow
        expr: histogram_quantile(0.95, sum by (actor, le) (rate(holdfast_batch_seconds_bucket{installation=""}[15m]))) > 15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The 95th percentile of batch time for {{ $labels.actor }} is {{ $value | humanizeDuration }}'
          description: >-
            A handler often takes over 15 seconds per batch.

            Action: End any interactive database session that blocks the workers. Otherwise add disk or CPU capacity. If
            a query plan has changed, run `ANALYZE` as the database's owner.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#batches-are-slow'

      # Holds that fell due since the data loss are not released until the replay ends.
      - alert: HoldfastReplayStuck
        expr: max(holdfast_replay_under_way{installation=""}) > 0 and sum(increase(holdfast_replayed_messages_total{installation=""}[30m])) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'The replay after data loss has made no progress for 30 minutes'
          description: >-
            The replay of lost events has made no progress for 30 minutes. Holds that fell due since the loss are not
            released.

            Action: Fix the cause in the relay's log, and the replay continues. As a last resort, run `holdfast recover
            replay --cancel --why …` and recover without the stream (docs/operate/recover.md).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-replay-is-stuck'

      # Automatic renewal happens with a third of the lifetime left, so this means that it has failed.
      - alert: HoldfastCertificateExpires
        expr: min by (server) (holdfast_tls_certificate_remaining_seconds{installation=""}) < 10 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The TLS certificate of {{ $labels.server }} expires within 10 days, or has expired'
          description: >-
            A TLS certificate expires within 10 days.

            Action: Renew it (docs/operate/rotate-secrets.md). If you have, look for `certificate_not_loaded` in the
            process's log, or run `systemctl status holdfast-certificates`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-tls-certificate-expires'

      # The job runs every six hours. `for` gives it one run after an upgrade or a restore.
      - alert: HoldfastEvidenceOld
        expr: max(holdfast_evidence_age_seconds{installation=""}) > 7 * 3600
        for: 7h
        labels: {severity: warning}
        annotations:
          summary: 'No safeguarding evidence has been written for {{ $value | humanizeDuration }}'
          description: >-
            The safeguarding evidence job has missed two runs, or is not scheduled.

            Action: Check its log and its folder's free space, and start it. Write each missed day with `holdfast
            safeguarding --evidence FOLDER --day 2026-11-23`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-evidence-job-is-overdue'
