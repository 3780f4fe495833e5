# Alerts on the ledger, holds and bank credits. See docs/runbook.md for what to do about each.
groups:
  - name: holdfast-money
    rules:

      # Each reading is a consistent snapshot, so any difference is real. Two minutes cover several readings.
      - alert: HoldfastLedgerImbalance
        expr: holdfast_ledger_imbalance_minor{installation=""} != 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'The ledger is out of balance by {{ $value }} minor units of {{ $labels.currency }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-ledger-is-out-of-balance'

      # The overdue scan catches a missed timer within seconds, so a delay of minutes means that no worker is releasing.
      - alert: HoldfastHoldOverdue
        expr: holdfast_oldest_due_hold_seconds{installation=""} > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'A releasable hold is overdue by {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#holds-are-overdue'

      - alert: HoldfastWorkDeferred
        expr: max by (waits_for) (holdfast_oldest_deferred_seconds{installation=""}) > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Money has waited {{ $value | humanizeDuration }} for earlier messages: {{ $labels.waits_for }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#work-waits-for-earlier-messages'

      # Measured over ten minutes, so that a single late release does not alert.
      - alert: HoldfastReleaseLag
        expr: histogram_quantile(0.99, sum by (le) (rate(holdfast_release_lag_seconds_bucket{installation=""}[10m]))) > 30
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The 99th percentile of release lag is {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#releases-are-late'

      # Each outage prolongs the wait after the last, and no hold counts as overdue meanwhile.
      # The gauge can be 0 between two starts of a relay, because only a relay records an outage.
      - alert: HoldfastReleasesDelayed
        expr: max(max_over_time(holdfast_release_delay_seconds{installation=""}[5m])) > 900
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Outages delay releases by {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#outages-delay-releases'

      # Only the process `api` exports the counter of requests.
      - alert: HoldfastApiUnchecked
        expr: |-
          max(holdfast_api_check{status="never_passed", installation=""})
          or (max(holdfast_api_check{status="unset", installation=""}) and count(holdfast_api_requests_total{installation=""}))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'No check of the API has passed, so holds would be released while it is down'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-api-is-not-checked'

      # A forgotten pause keeps sellers' money, and the wait after it grows as well.
      - alert: HoldfastReleasesPaused
        expr: max(holdfast_release_pause_seconds{installation=""}) > 4 * 3600
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Releases have been paused for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#releases-are-paused'

      # One occurrence is enough: the database clock disagrees with every other clock.
      - alert: HoldfastHoldsAwaitClock
        expr: sum(increase(holdfast_holds_awaiting_clock_total{installation=""}[10m])) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'Releases are blocked: holds are due by the database clock, but no second clock confirms it'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#holds-wait-for-a-second-clock'

      # Single unpaid orders need no operator. The gauge counts shops whose credits have stopped altogether.
      - alert: HoldfastHoldsAwaitCredit
        expr: holdfast_shops_without_credits{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} shops have ten or more overdue orders in a row without a bank credit'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#holds-wait-for-the-banks-credit'

      # A relay publishes leftover rows within seconds and retries within a minute.
      - alert: HoldfastOutboxOld
        expr: holdfast_outbox_oldest_seconds{installation=""} > 120
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: 'An outbox row has waited for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-outbox-grows'

      # An order may be published after its money arrives, so allow each credit a day.
      - alert: HoldfastSuspenseCredits
        expr: 'holdfast_suspense_credits{installation=""} > 0 and on () holdfast_todo_oldest_seconds{kind="suspense", installation=""} > 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bank credits match no payment'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#credits-are-in-suspense'

      # A debit may arrive shortly before its credit. Until it is matched, the money concerned can still be paid out.
      - alert: HoldfastOpenDebits
        expr: holdfast_open_debits{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bank debits match no credit'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-debit-matches-no-credit'

      # A transfer between two operating accounts takes a day; the gauge counts those incomplete after three.
      - alert: HoldfastOwnTransfers
        expr: holdfast_own_transfers_in_transit{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} internal transfers appear on the statement of only one account'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-transfer-between-operating-accounts-is-incomplete'

      # The gauge allows 14 days for a card refund, 5 for a settlement's bank entry and 1 for its lines.
      - alert: HoldfastCardItemsOverdue
        expr: holdfast_card_items_overdue{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} {{ $labels.what }} of card payments are overdue'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#card-payments-are-overdue'

      # A statement may arrive before its entries; the gauge counts those incomplete after an hour.
      - alert: HoldfastOpenStatements
        expr: holdfast_open_statements{installation=""} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bank statements are missing entries'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-statement-lacks-entries'

      # Payouts are paused unless configured otherwise. The shortfall must be paid in the same day.
      - alert: HoldfastMoneyMissing
        expr: max(holdfast_open_days{verdict="shortfall", installation=""}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Safeguarding shortfall in {{ $value }} currencies: client accounts hold less than is owed'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#money-is-missing'

      # Cash that is assigned to no bank account counts too, because its location is unknown.
      - alert: HoldfastDayUnexplained
        expr: sum(max by (verdict) (holdfast_open_days{verdict=~"unexplained|no_account", installation=""})) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The last closed day of {{ $value }} accounts or currencies does not reconcile'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-day-does-not-reconcile'

      # Every process exports the gauge, but only relays set it.
      - alert: HoldfastStaleDisputes
        expr: max(holdfast_stale_disputes{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} disputes have been open for too long'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#disputes-are-stale'

      # Every process exports the gauge, but only relays set it.
      - alert: HoldfastReleasedWithoutCredit
        expr: max(holdfast_released_without_credit{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} holds were released on unconfirmed orders and still have no bank credit'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#money-was-released-without-a-credit'

      # A relay advances the rollup every few seconds. Without it, every balance query sums more postings.
      - alert: HoldfastSealOld
        expr: holdfast_seal_age_seconds{installation=""} > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The rollup of postings has not advanced for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-balance-rollup-has-stalled'

      # Shops and banks know of records that the database no longer has. Payouts are stopped until recovery is complete.
      - alert: HoldfastDatabaseForgot
        expr: max(holdfast_forgotten_losses{installation=""}) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'Data loss detected in the database; payouts are stopped'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-database-lost-data'

      # Relays run the check once a second. After a failover, payouts wait for it.
      - alert: HoldfastMarkOld
        expr: max(holdfast_mark_age_seconds{installation=""}) > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The data loss check has not run for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#data-loss-detection-has-stopped'

      - alert: HoldfastAuditOld
        expr: max(holdfast_full_audit_age_seconds{installation=""}) > 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'No full audit has passed for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-full-audit-is-overdue'

      # Relays verify and delete sealed content within minutes. A message that fails verification is counted in every
      # round.
      - alert: HoldfastSealedNotProven
        expr: sum(increase(holdfast_sealed_not_proven_total{installation=""}[10m])) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A message with a sealed password cannot be verified and is still stored'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-sealed-message-fails-verification'

      # Only relays with a folder for exported chain heads can detect this.
      - alert: HoldfastChainRewritten
        expr: max(holdfast_chain_rewritten{installation=""}) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'The database is missing a hash chain link whose signed head was exported'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-hash-chain-was-rewritten'
