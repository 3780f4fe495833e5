# Alerts on the ledger, holds and bank credits.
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
          description: >-
            A bug or a direct database write has made sellers' balances differ from their postings, so they may withdraw
            the wrong amount.

            Action: Pause payouts, and call the finance owner and a developer. `holdfast audit` names the sellers under
            `available_balances_equal_postings` (runbook: The audit fails).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-ledger-is-out-of-balance'

      # The overdue scan catches a missed timer within seconds, so a delay of minutes means that no worker is releasing.
      - alert: HoldfastHoldOverdue
        expr: holdfast_oldest_due_hold_seconds{installation=""} > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'A releasable hold is overdue by {{ $value | humanizeDuration }}'
          description: >-
            Money has been due to sellers for over five minutes.

            Action: Start or add escrow workers if `escrow.release` has a backlog or no consumer. Check `holdfast
            doctor` for deferred work. `holdfast trace` shows why an order waits.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#holds-are-overdue'

      - alert: HoldfastWorkDeferred
        expr: max by (waits_for) (holdfast_oldest_deferred_seconds{installation=""}) > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Money has waited {{ $value | humanizeDuration }} for earlier messages: {{ $labels.waits_for }}'
          description: >-
            For two minutes a release, refund, withdrawal or event has waited for earlier messages, such as a dispute
            (`work_waits_for_queue`).

            Action: Follow the remedy under `deferred work` in `holdfast doctor`. After a database restart, work waits
            for a relay's data-loss check. After the loss of a broker node, the wait ends by itself. If `waits_for` is
            `event`, replay that event's dead letter (runbook: Work waits for earlier messages).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#work-waits-for-earlier-messages'

      # Measured over ten minutes, so that a single late release does not alert.
      - alert: HoldfastReleaseLag
        expr: histogram_quantile(0.99, sum by (le) (rate(holdfast_release_lag_seconds_bucket{installation=""}[10m]))) > 30
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The 99th percentile of release lag is {{ $value | humanizeDuration }}'
          description: >-
            Over 1% of holds are released more than 30 seconds late.

            Action: If `escrow.release` has a backlog, add escrow workers or look for slow batches. Otherwise timers are
            late: check the broker's disk, the clocks and `holdfast topology verify`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#releases-are-late'

      # Each outage prolongs the wait after the last, and no hold counts as overdue meanwhile.
      # The gauge can be 0 between two starts of a relay, because only a relay records an outage.
      - alert: HoldfastReleasesDelayed
        expr: max(max_over_time(holdfast_release_delay_seconds{installation=""}[5m])) > 900
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Outages delay releases by {{ $value | humanizeDuration }}'
          description: >-
            Outages and the waits after them add up to over 15 minutes. The wait cannot be shortened.

            Action: Watch `holdfast releases status`. If the total grows and `holdfast doctor` says that relays cannot
            reach the API, repair it, or correct their `HOLDFAST_API_CHECK_URL`. Otherwise find out why relays restart
            or log `outage_recorded` or `api_check_failing`, and run two relays.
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
          description: >-
            The relays' API check is unset or has never passed. If the API went down, holds would be released although
            no dispute could arrive.

            Action: `holdfast doctor` gives the cause under `api check`. Start `api` and its proxy, or correct
            `HOLDFAST_API_CHECK_URL` and restart the relays (docs/operate/monitoring.md#check-the-api).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-api-is-not-checked'

      # A forgotten pause keeps sellers' money, and the wait after it grows as well.
      - alert: HoldfastReleasesPaused
        expr: max(holdfast_release_pause_seconds{installation=""}) > 4 * 3600
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Releases have been paused for {{ $value | humanizeDuration }}'
          description: >-
            An operator or a data loss paused releases over four hours ago, and sellers' money stays held.

            Action: `holdfast releases status` shows who paused and why. Once the shop can send disputes again, or has
            resent what was lost, resume with `holdfast releases resume`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#releases-are-paused'

      # One occurrence is enough: the database clock disagrees with every other clock.
      - alert: HoldfastHoldsAwaitClock
        expr: sum(increase(holdfast_holds_awaiting_clock_total{installation=""}[10m])) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'Releases are blocked: holds are due by the database clock, but no second clock confirms it'
          description: >-
            Holds are due by the database's clock, which is probably ahead, but not by the worker's
            (`holds_await_clock`).

            Action: Find out which clock is wrong, and fix it (runbook: A clock is wrong).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#holds-wait-for-a-second-clock'

      # Single unpaid orders need no operator. The gauge counts shops whose credits have stopped altogether.
      - alert: HoldfastHoldsAwaitCredit
        expr: holdfast_shops_without_credits{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} shops have ten or more overdue orders in a row without a bank credit'
          description: >-
            Ten or more of a shop's orders in a row are overdue without a bank credit (`holds_await_credit`), so its
            sellers are not paid.

            Action: Check that the connector is publishing, and that the shop gives buyers the right account and
            reference. Look for the credits in quarantine and in suspense.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#holds-wait-for-the-banks-credit'

      # A relay publishes leftover rows within seconds and retries within a minute.
      - alert: HoldfastOutboxOld
        expr: holdfast_outbox_oldest_seconds{installation=""} > 120
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: 'An outbox row has waited for {{ $value | humanizeDuration }}'
          description: >-
            Outgoing messages are not reaching RabbitMQ (`outbox_row_not_published`).

            Action: If one shop is affected, its queue is full or missing. If all are, start a relay or restore the
            broker. `outbox_row_unsayable` in the log means that one row cannot be encoded, for example without a
            signing key.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-outbox-grows'

      # An order may be published after its money arrives, so allow each credit a day.
      - alert: HoldfastSuspenseCredits
        expr: 'holdfast_suspense_credits{installation=""} > 0 and on () holdfast_todo_oldest_seconds{kind="suspense", installation=""} > 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bank credits match no payment'
          description: >-
            For a day a credit has matched no order, or several, so the order that it pays is not released.

            Action: Run `holdfast suspense list`, and assign, accept or return each credit
            (docs/finance/unmatched-credits.md). Similar orders are only hints: a wrong assignment can release another
            buyer's money.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#credits-are-in-suspense'

      # A debit may arrive shortly before its credit. Until it is matched, the money concerned can still be paid out.
      - alert: HoldfastOpenDebits
        expr: holdfast_open_debits{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bank debits match no credit'
          description: >-
            The bank reversed a credit, and Holdfast cannot tell which one (`bank_took_back_unknown_credit`).

            Action: Run `holdfast suspense list --kind debit`, ask the bank which entry it reverses, and record that
            with `holdfast suspense debit`. It may also be a payment file's debit (runbook: A debit has none of our
            ids).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-debit-matches-no-credit'

      # A transfer between two operating accounts takes a day; the gauge counts those incomplete after three.
      - alert: HoldfastOwnTransfers
        expr: holdfast_own_transfers_in_transit{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} internal transfers appear on the statement of only one account'
          description: >-
            After three business days, a transfer between your own accounts is on only one statement.

            Action: Get the other account's statement from the bank, or have the connector republish it.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-transfer-between-operating-accounts-is-incomplete'

      # The gauge allows 14 days for a card refund, 5 for a settlement's bank entry and 1 for its lines.
      - alert: HoldfastCardItemsOverdue
        expr: holdfast_card_items_overdue{installation=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} {{ $labels.what }} of card payments are overdue'
          description: >-
            Card `refunds` or frozen `cases` are unsettled after 14 days, `settlements` lack their bank entry after 5
            days, or report `lines` are unbooked after a day. The label `what` says which.

            Action: Find the cause with `holdfast refund list`, `holdfast dispute list`, `holdfast provider settlements`
            or `holdfast provider lines`. Read the order's `holdfast trace` before anyone pays the buyer (runbook: Card
            payments are overdue).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#card-payments-are-overdue'

      # A statement may arrive before its entries; the gauge counts those incomplete after an hour.
      - alert: HoldfastOpenStatements
        expr: holdfast_open_statements{installation=""} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bank statements are missing entries'
          description: >-
            After an hour, a statement's booked entries do not add up to its totals, so the ledger may lack payments.

            Action: Find it with `SELECT * FROM bank_statements WHERE closed_at IS NULL`. Check quarantine and the queue
            `payment.bank`, and replay or republish the entries (docs/operate/recover.md).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-statement-lacks-entries'

      # Payouts are paused unless configured otherwise. The shortfall must be paid in the same day.
      - alert: HoldfastMoneyMissing
        expr: max(holdfast_open_days{verdict="shortfall", installation=""}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Safeguarding shortfall in {{ $value }} currencies: client accounts hold less than is owed'
          description: >-
            At the end of the last bank day, the client accounts held less than is owed (`money_is_missing`). Payouts
            are paused, unless `HOLDFAST_PAUSE_PAYOUTS_ON` is `never`.

            Action: Run `holdfast safeguarding` and `holdfast reconcile`. If a debit of that amount is in suspense,
            nothing may be missing (runbook: A debit has none of our ids). Otherwise have the shortfall paid in today,
            book its statement entry with `holdfast book funding`, and run `holdfast payouts resume --shortfall --why
            …`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#money-is-missing'

      # Cash that is assigned to no bank account counts too, because its location is unknown.
      - alert: HoldfastDayUnexplained
        expr: sum(max by (verdict) (holdfast_open_days{verdict=~"unexplained|no_account", installation=""})) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The last closed day of {{ $value }} accounts or currencies does not reconcile'
          description: >-
            An account's closing balance differs from the ledger (`day_not_explained`), or cash belongs to no bank
            account (`cash_without_account`).

            Action: `holdfast reconcile` gives the reason, and with `--records` its first day. Get any missing
            statement. A constant difference suggests a wrong `--opening` balance. Assign cash with `holdfast bank
            account assign`; if it is negative, look for a refund that was paid by hand.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-day-does-not-reconcile'

      # Every process exports the gauge, but only relays set it.
      - alert: HoldfastStaleDisputes
        expr: max(holdfast_stale_disputes{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} disputes have been open for too long'
          description: >-
            A dispute has frozen money for longer than `HOLDFAST_DISPUTE_ALARM_SECONDS` (`disputes_unresolved`).

            Action: Run `holdfast dispute list --overdue`, and have support or the shop decide each. An id such as
            `dp_1~5f0c9a2e` is a card refund or dispute, which can take months: ask the shop for the provider's latest
            notification (runbook: Card payments are overdue).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#disputes-are-stale'

      # Every process exports the gauge, but only relays set it.
      - alert: HoldfastReleasedWithoutCredit
        expr: max(holdfast_released_without_credit{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} holds were released on unconfirmed orders and still have no bank credit'
          description: >-
            Five days after a release under `--funding announced`, the bank has not reported the buyer's payment.

            Action: Run `holdfast shop exposure SHOP`, and ask the shop about each order. If it was paid, look in
            suspense. If not, run `holdfast clawback add` with `--order`, which ends the alert for that hold.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#money-was-released-without-a-credit'

      # A relay advances the rollup every few seconds. Without it, every balance query sums more postings.
      - alert: HoldfastSealOld
        expr: holdfast_seal_age_seconds{installation=""} > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The rollup of postings has not advanced for {{ $value | humanizeDuration }}'
          description: >-
            Cached subtotals are ten minutes old. Their rollup waits for every open write transaction on the server, in
            any database.

            Action: Check that a relay runs and does not log `loop_failing` with `loop=seal`. Otherwise end the oldest
            such transaction (runbook: The balance rollup has stalled).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-balance-rollup-has-stalled'

      # Shops and banks know of records that the database no longer has. Payouts are stopped until recovery is complete.
      - alert: HoldfastDatabaseForgot
        expr: max(holdfast_forgotten_losses{installation=""}) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'Data loss detected in the database; payouts are stopped'
          description: >-
            The database lacks committed transactions (`database_forgot`). Orders are still accepted, but transfers have
            stopped, and `holdfast payouts resume` does not override that.

            Action: Run `holdfast recover report`, and follow docs/operate/recover.md.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-database-lost-data'

      # Relays run the check once a second. After a failover, payouts wait for it.
      - alert: HoldfastMarkOld
        expr: max(holdfast_mark_age_seconds{installation=""}) > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The data loss check has not run for {{ $value | humanizeDuration }}'
          description: >-
            For two minutes no relay has checked for data loss, so due holds are not released. After a database restart,
            payouts wait too, and a newly started connector reads no statements.

            Action: Start a relay. If it logs `marks_unavailable`, it cannot read the stream `relay.marks`: restore the
            broker connection or run `holdfast topology apply`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#data-loss-detection-has-stopped'

      - alert: HoldfastAuditOld
        expr: max(holdfast_full_audit_age_seconds{installation=""}) > 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'No full audit has passed for {{ $value | humanizeDuration }}'
          description: >-
            No audit has passed for seven days.

            Action: Run `holdfast audit` at a quiet time, and check its nightly job.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-full-audit-is-overdue'

      # Relays verify and delete sealed content within minutes. A message that fails verification is counted in every
      # round.
      - alert: HoldfastSealedNotProven
        expr: sum(increase(holdfast_sealed_not_proven_total{installation=""}[10m])) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A message with a sealed password cannot be verified and is still stored'
          description: >-
            A stored withdrawal or seller event matches none of its shop's keys (`sealed_message_not_proven`). Someone
            forged it in the database, or deleted a key.

            Action: Pause that shop's payouts. `holdfast audit` names the message, and `holdfast shop key list SHOP` and
            `holdfast actions list` show the key history. Restore a deleted key.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-sealed-message-fails-verification'

      # Only relays with a folder for exported chain heads can detect this.
      - alert: HoldfastChainRewritten
        expr: max(holdfast_chain_rewritten{installation=""}) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'The database is missing a hash chain link whose signed head was exported'
          description: >-
            The ledger no longer matches a signed hash that was exported earlier (`chain_rewritten`), so records were
            lost or altered.

            Action: If `holdfast doctor` reports data loss, follow docs/operate/recover.md. Otherwise someone with the
            owner's rights changed history: pause payouts, preserve the database, run `holdfast chain verify --against
            chain-heads.jsonl` with your exported hashes, and compare with a backup.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-hash-chain-was-rewritten'
