# Alerts on passwords, withdrawals and outgoing bank transfers. See docs/runbook.md for what to do about each.
groups:
  - name: holdfast-payouts
    rules:

      # Status queries start after seconds and then back off, so an hour covers many queries.
      - alert: HoldfastTransfersUnknown
        expr: 'holdfast_transfers_open{state="unknown", installation=""} > 0'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The outcome of {{ $value }} transfers has been unknown for an hour'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#transfers-have-an-unknown-status'

      # Longer than a weekend with a holiday. While operators bank by hand, only business days count.
      - alert: HoldfastTransferOld
        expr: |-
          holdfast_oldest_transfer_seconds{installation=""} > 4 * 86400
          unless holdfast_oldest_transfer_business_seconds{installation=""} <= 4 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'A transfer has had no final bank status for {{ $value | humanizeDuration }}'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-transfer-takes-days'

      # A single failure is usually the seller's closed account. More than 10% points to the bank or to Holdfast.
      - alert: HoldfastPayoutsFail
        expr: |-
          sum(increase(holdfast_payouts_total{result=~"failed|returned", installation=""}[1h])) > 5
          and
          sum(increase(holdfast_payouts_total{result=~"failed|returned", installation=""}[1h]))
            > 0.1 * sum(increase(holdfast_payouts_total{installation=""}[1h]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} payouts failed or were returned in the last hour, more than 10%'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#payouts-fail'

      # Money may have moved differently from the ledger. Each hourly status query counts the discrepancy again.
      - alert: HoldfastBankSurprises
        expr: sum(increase(holdfast_bank_surprises_total{installation=""}[2h])) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} bank status discrepancies in two hours need manual review'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-bank-contradicts-itself'

      # A buyer is waiting for the money, and refunds are not retried automatically.
      - alert: HoldfastRefundsFail
        expr: 'max(holdfast_todo_items{kind="failed_refunds", installation=""}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} refunds failed or were returned, and need manual review'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-refund-has-failed'

      # By age: on a busy day the list may never be empty, although each withdrawal is reviewed in time.
      - alert: HoldfastWithdrawalsInReview
        expr: 'max(holdfast_todo_oldest_seconds{kind="reviews", installation=""}) > 4 * 3600'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A withdrawal has waited {{ $value | humanizeDuration }} and needs approval by two operators'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#withdrawals-wait'

      # Pauses are deliberate; this is a reminder in case one was forgotten.
      - alert: HoldfastPayoutsPaused
        expr: max(holdfast_payout_pauses{installation=""}) > 0
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} payout pauses have been active for four hours'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#payouts-are-paused'

      # Dozens of lockouts at once mean password guessing, or a platform that seals passwords incorrectly.
      - alert: HoldfastPasswordLockSurge
        expr: sum(increase(holdfast_password_locks_total{installation=""}[15m])) > 20
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} sellers were locked by wrong passwords within 15 minutes'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#many-sellers-are-locked-at-once'

      # Catches password spraying: three or four attempts for each of many sellers cause no lockout.
      - alert: HoldfastPasswordsWrong
        expr: |-
          sum(increase(holdfast_password_checks_total{result="wrong", installation=""}[30m])) > 20
          and
          sum(increase(holdfast_password_checks_total{result="wrong", installation=""}[30m]))
            > 0.5 * sum(increase(holdfast_password_checks_total{installation=""}[30m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} password attempts failed in the last 30 minutes, more than half'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#most-passwords-are-wrong'
