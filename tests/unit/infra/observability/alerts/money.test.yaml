# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/money.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastLedgerImbalance fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_ledger_imbalance_minor{currency="EUR"}'
        values: '0x5 250x10'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastLedgerImbalance
        exp_alerts:
          - exp_labels: {severity: critical, currency: 'EUR'}
            exp_annotations:
              summary: 'The ledger is out of balance by 250 minor units of EUR'
              runbook_url: 'https://docs.example.com/runbook.html#the-ledger-is-out-of-balance'

  - name: HoldfastLedgerImbalance stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_ledger_imbalance_minor{currency="EUR"}'
        values: '0x20'
      - series: 'holdfast_ledger_imbalance_minor{currency="JPY"}'
        values: '0x5 1 0x14'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastLedgerImbalance
        exp_alerts: []
      - eval_time: 7m
        alertname: HoldfastLedgerImbalance
        exp_alerts: []

  - name: HoldfastHoldOverdue fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_due_hold_seconds'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastHoldOverdue
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'A releasable hold is overdue by 10m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#holds-are-overdue'

  - name: HoldfastHoldOverdue stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_due_hold_seconds'
        values: '0 60 200 290 0x16'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastHoldOverdue
        exp_alerts: []

  - name: HoldfastWorkDeferred fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_deferred_seconds{waits_for="payment.bank"}'
        values: '0+60x20'
      - series: 'holdfast_oldest_deferred_seconds{waits_for="event"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastWorkDeferred
        exp_alerts:
          - exp_labels: {severity: warning, waits_for: payment.bank}
            exp_annotations:
              summary: 'Money has waited 6m 0s for earlier messages: payment.bank'
              runbook_url: 'https://docs.example.com/runbook.html#work-waits-for-earlier-messages'

  - name: HoldfastWorkDeferred stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_deferred_seconds{waits_for="payment.bank"}'
        values: '1 60 120 180 1x16'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastWorkDeferred
        exp_alerts: []

  - name: HoldfastReleasesDelayed fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_release_delay_seconds{job="holdfast-exporter"}'
        values: '0+60x16 0 0'
    alert_rule_test:
      - eval_time: 18m
        alertname: HoldfastReleasesDelayed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'Outages delay releases by 16m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#outages-delay-releases'

  - name: HoldfastReleasesDelayed stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_release_delay_seconds{job="holdfast-exporter"}'
        values: '0x15 90 90 0'
    alert_rule_test:
      - eval_time: 18m
        alertname: HoldfastReleasesDelayed
        exp_alerts: []

  - name: HoldfastApiUnchecked fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_check{job="holdfast-exporter", status="unset"}'
        values: '1x11'
      - series: 'holdfast_api_requests_total{job="holdfast-api", route="/v1/keys", status="200"}'
        values: '0x11'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastApiUnchecked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No check of the API has passed, so holds would be released while it is down'
              runbook_url: 'https://docs.example.com/runbook.html#the-api-is-not-checked'

  - name: HoldfastApiUnchecked fires for an address that has never passed
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_check{job="holdfast-exporter", status="never_passed"}'
        values: '1x11'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastApiUnchecked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No check of the API has passed, so holds would be released while it is down'
              runbook_url: 'https://docs.example.com/runbook.html#the-api-is-not-checked'

  - name: HoldfastApiUnchecked stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_check{job="holdfast-exporter", status="on"}'
        values: '1x11'
      - series: 'holdfast_api_requests_total{job="holdfast-api", route="/v1/keys", status="200"}'
        values: '0x11'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastApiUnchecked
        exp_alerts: []

  - name: HoldfastApiUnchecked stays quiet if it is switched off
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_check{job="holdfast-exporter", status="switched_off"}'
        values: '1x11'
      - series: 'holdfast_api_requests_total{job="holdfast-api", route="/v1/keys", status="200"}'
        values: '0x11'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastApiUnchecked
        exp_alerts: []

  - name: HoldfastApiUnchecked stays quiet without an API
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_api_check{job="holdfast-exporter", status="unset"}'
        values: '1x11'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastApiUnchecked
        exp_alerts: []

  - name: HoldfastReleasesPaused fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_release_pause_seconds{job="holdfast-exporter"}'
        values: '0+60x250'
    alert_rule_test:
      - eval_time: 241m
        alertname: HoldfastReleasesPaused
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'Releases have been paused for 4h 1m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#releases-are-paused'

  - name: HoldfastReleasesPaused stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_release_pause_seconds{job="holdfast-exporter"}'
        values: '0+60x200 0x50'
    alert_rule_test:
      - eval_time: 200m
        alertname: HoldfastReleasesPaused
        exp_alerts: []
      - eval_time: 241m
        alertname: HoldfastReleasesPaused
        exp_alerts: []

  - name: HoldfastReleaseLag fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_release_lag_seconds_bucket{le="30"}'
        values: '0+0x40'
      - series: 'holdfast_release_lag_seconds_bucket{le="60"}'
        values: '0+100x40'
      - series: 'holdfast_release_lag_seconds_bucket{le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - eval_time: 25m
        alertname: HoldfastReleaseLag
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The 99th percentile of release lag is 59.7s'
              runbook_url: 'https://docs.example.com/runbook.html#releases-are-late'

  - name: HoldfastReleaseLag stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_release_lag_seconds_bucket{le="1"}'
        values: '0+100x40'
      - series: 'holdfast_release_lag_seconds_bucket{le="60"}'
        values: '0+100x40'
      - series: 'holdfast_release_lag_seconds_bucket{le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - eval_time: 25m
        alertname: HoldfastReleaseLag
        exp_alerts: []

  - name: HoldfastHoldsAwaitCredit fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_shops_without_credits'
        values: '3x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastHoldsAwaitCredit
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '3 shops have ten or more overdue orders in a row without a bank credit'
              runbook_url: 'https://docs.example.com/runbook.html#holds-wait-for-the-banks-credit'

  - name: HoldfastHoldsAwaitCredit stays quiet for abandoned orders
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_shops_without_credits'
        values: '0x20'
      - series: 'holdfast_holds_due_without_credit'
        values: '40x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastHoldsAwaitCredit
        exp_alerts: []

  - name: HoldfastOutboxOld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_outbox_oldest_seconds'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastOutboxOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'An outbox row has waited for 10m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#the-outbox-grows'

  - name: HoldfastOutboxOld stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_outbox_oldest_seconds'
        values: '2 60 119 150 3x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastOutboxOld
        exp_alerts: []

  - name: HoldfastSuspenseCredits fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_suspense_credits'
        values: '2x20'
      - series: 'holdfast_todo_oldest_seconds{kind="suspense"}'
        values: '90000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastSuspenseCredits
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '2 bank credits match no payment'
              runbook_url: 'https://docs.example.com/runbook.html#credits-are-in-suspense'

  - name: HoldfastSuspenseCredits stays quiet while each credit is matched within a day
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_suspense_credits'
        values: '2x20'
      - series: 'holdfast_todo_oldest_seconds{kind="suspense"}'
        values: '80000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastSuspenseCredits
        exp_alerts: []

  - name: HoldfastOpenDebits fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_debits'
        values: '1x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastOpenDebits
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '1 bank debits match no credit'
              runbook_url: 'https://docs.example.com/runbook.html#a-debit-matches-no-credit'

  - name: HoldfastOpenDebits stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_debits'
        values: '1x10 0x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastOpenDebits
        exp_alerts: []

  - name: HoldfastOwnTransfers fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_own_transfers_in_transit'
        values: '1x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastOwnTransfers
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '1 internal transfers appear on the statement of only one account'
              runbook_url: 'https://docs.example.com/runbook.html#a-transfer-between-operating-accounts-is-incomplete'

  - name: HoldfastOwnTransfers stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_own_transfers_in_transit'
        values: '1x10 0x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastOwnTransfers
        exp_alerts: []

  - name: HoldfastCardItemsOverdue fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_card_items_overdue{what="refunds"}'
        values: '2x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastCardItemsOverdue
        exp_alerts:
          - exp_labels: {severity: warning, what: refunds}
            exp_annotations:
              summary: '2 refunds of card payments are overdue'
              runbook_url: 'https://docs.example.com/runbook.html#card-payments-are-overdue'

  - name: HoldfastCardItemsOverdue stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_card_items_overdue{what="refunds"}'
        values: '1x10 0x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastCardItemsOverdue
        exp_alerts: []

  - name: HoldfastOpenStatements fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_statements'
        values: '2x30'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastOpenStatements
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '2 bank statements are missing entries'
              runbook_url: 'https://docs.example.com/runbook.html#a-statement-lacks-entries'

  - name: HoldfastOpenStatements stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_statements'
        values: '1x3 0x20'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastOpenStatements
        exp_alerts: []

  - name: HoldfastStaleDisputes fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_stale_disputes{job="holdfast-relay",instance="a"}'
        values: '2x30'
      - series: 'holdfast_stale_disputes{job="holdfast-payment",instance="b"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastStaleDisputes
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '2 disputes have been open for too long'
              runbook_url: 'https://docs.example.com/runbook.html#disputes-are-stale'

  - name: HoldfastStaleDisputes stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_stale_disputes{job="holdfast-relay",instance="a"}'
        values: '0x30'
      - series: 'holdfast_stale_disputes{job="holdfast-payment",instance="b"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastStaleDisputes
        exp_alerts: []

  - name: HoldfastReleasedWithoutCredit fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_released_without_credit{job="holdfast-relay",instance="a"}'
        values: '3x30'
      - series: 'holdfast_released_without_credit{job="holdfast-payment",instance="b"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastReleasedWithoutCredit
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '3 holds were released on unconfirmed orders and still have no bank credit'
              runbook_url: 'https://docs.example.com/runbook.html#money-was-released-without-a-credit'

  - name: HoldfastReleasedWithoutCredit stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_released_without_credit{job="holdfast-relay",instance="a"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastReleasedWithoutCredit
        exp_alerts: []

  - name: HoldfastSealOld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_seal_age_seconds'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastSealOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The rollup of postings has not advanced for 16m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#the-balance-rollup-has-stalled'

  - name: HoldfastSealOld stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_seal_age_seconds'
        values: '5x8 700 5x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastSealOld
        exp_alerts: []

  - name: HoldfastHoldsAwaitClock fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_holds_awaiting_clock_total{job="holdfast-escrow",instance="host:9464"}'
        values: '0x5 3x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastHoldsAwaitClock
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'Releases are blocked: holds are due by the database clock, but no second clock confirms it'
              runbook_url: 'https://docs.example.com/runbook.html#holds-wait-for-a-second-clock'

  - name: HoldfastHoldsAwaitClock stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_holds_awaiting_clock_total{job="holdfast-escrow",instance="host:9464"}'
        values: '0x15'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastHoldsAwaitClock
        exp_alerts: []

  - name: HoldfastDatabaseForgot fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_forgotten_losses{job="holdfast-exporter", state="open"}'
        values: '0 1x5'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastDatabaseForgot
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'Data loss detected in the database; payouts are stopped'
              runbook_url: 'https://docs.example.com/runbook.html#the-database-lost-data'

  - name: HoldfastDatabaseForgot stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_forgotten_losses{job="holdfast-exporter", state="open"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastDatabaseForgot
        exp_alerts: []

  - name: HoldfastMarkOld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_mark_age_seconds{job="holdfast-exporter"}'
        values: '300x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastMarkOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The data loss check has not run for 5m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#data-loss-detection-has-stopped'

  - name: HoldfastMarkOld stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_mark_age_seconds{job="holdfast-exporter"}'
        values: '1x3 130 1x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastMarkOld
        exp_alerts: []

  - name: HoldfastAuditOld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_full_audit_age_seconds{job="holdfast-exporter"}'
        values: '604000 691200x90'
    alert_rule_test:
      - eval_time: 80m
        alertname: HoldfastAuditOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No full audit has passed for 8d 0h 0m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#the-full-audit-is-overdue'

  - name: HoldfastAuditOld stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_full_audit_age_seconds{job="holdfast-exporter"}'
        values: '600000x90'
    alert_rule_test:
      - eval_time: 80m
        alertname: HoldfastAuditOld
        exp_alerts: []

  - name: HoldfastSealedNotProven fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_sealed_not_proven_total{job="holdfast-relay"}'
        values: '0 0 1 2 3'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastSealedNotProven
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'A message with a sealed password cannot be verified and is still stored'
              runbook_url: 'https://docs.example.com/runbook.html#a-sealed-message-fails-verification'

  - name: HoldfastSealedNotProven stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_sealed_not_proven_total{job="holdfast-relay"}'
        values: '3x10'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastSealedNotProven
        exp_alerts: []

  - name: HoldfastChainRewritten fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_chain_rewritten{job="holdfast-relay"}'
        values: '0 1x5'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastChainRewritten
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The database is missing a hash chain link whose signed head was exported'
              runbook_url: 'https://docs.example.com/runbook.html#the-hash-chain-was-rewritten'

  - name: HoldfastChainRewritten stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_chain_rewritten{job="holdfast-relay"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastChainRewritten
        exp_alerts: []

  - name: HoldfastMoneyMissing fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_days{verdict="shortfall"}'
        values: '0 1x5'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastMoneyMissing
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'Safeguarding shortfall in 1 currencies: client accounts hold less than is owed'
              runbook_url: 'https://docs.example.com/runbook.html#money-is-missing'

  - name: HoldfastMoneyMissing stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_days{verdict="shortfall"}'
        values: '0x10'
      - series: 'holdfast_open_days{verdict="unexplained"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastMoneyMissing
        exp_alerts: []

  - name: HoldfastDayUnexplained fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_days{verdict="unexplained"}'
        values: '2x30'
      - series: 'holdfast_open_days{verdict="no_account"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastDayUnexplained
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The last closed day of 3 accounts or currencies does not reconcile'
              runbook_url: 'https://docs.example.com/runbook.html#a-day-does-not-reconcile'

  - name: HoldfastDayUnexplained stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_open_days{verdict="unexplained"}'
        values: '0x30'
      - series: 'holdfast_open_days{verdict="no_account"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastDayUnexplained
        exp_alerts: []
