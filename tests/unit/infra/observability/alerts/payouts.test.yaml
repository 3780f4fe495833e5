# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/payouts.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastTransfersUnknown fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_transfers_open{state="unknown"}'
        values: '4x70'
      - series: 'holdfast_transfers_open{state="submitted"}'
        values: '9x70'
    alert_rule_test:
      - eval_time: 61m
        alertname: HoldfastTransfersUnknown
        exp_alerts:
          - exp_labels: {severity: warning, state: unknown}
            exp_annotations:
              summary: 'The outcome of 4 transfers has been unknown for an hour'
              runbook_url: 'https://docs.example.com/runbook.html#transfers-have-an-unknown-status'

  - name: HoldfastTransfersUnknown stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_transfers_open{state="unknown"}'
        values: '4x30 0 2x40'
      - series: 'holdfast_transfers_open{state="submitted"}'
        values: '9x70'
    alert_rule_test:
      - eval_time: 61m
        alertname: HoldfastTransfersUnknown
        exp_alerts: []

  - name: HoldfastTransferOld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_transfer_seconds'
        values: '345600+60x70'
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastTransferOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A transfer has had no final bank status for 4d 1h 5m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#a-transfer-takes-days'

  - name: HoldfastTransferOld stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_transfer_seconds'
        values: '259200+60x70'
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastTransferOld
        exp_alerts: []

  - name: HoldfastPayoutsFail fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_payouts_total{result="failed"}'
        values: '0+1x90'
      - series: 'holdfast_payouts_total{result="settled"}'
        values: '0+2x90'
    alert_rule_test:
      - eval_time: 75m
        alertname: HoldfastPayoutsFail
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '60 payouts failed or were returned in the last hour, more than 10%'
              runbook_url: 'https://docs.example.com/runbook.html#payouts-fail'

  - name: HoldfastPayoutsFail stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_payouts_total{result="failed"}'
        values: '0+1x90'
      - series: 'holdfast_payouts_total{result="settled"}'
        values: '0+100x90'
    alert_rule_test:
      - eval_time: 75m
        alertname: HoldfastPayoutsFail
        exp_alerts: []

  - name: HoldfastBankSurprises fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_surprises_total{what="other_money"}'
        values: '0x30 1x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastBankSurprises
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: '1 bank status discrepancies in two hours need manual review'
              runbook_url: 'https://docs.example.com/runbook.html#the-bank-contradicts-itself'

  - name: HoldfastBankSurprises stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_surprises_total{what="last_word"}'
        values: '0x90'
    alert_rule_test:
      - eval_time: 75m
        alertname: HoldfastBankSurprises
        exp_alerts: []

  - name: HoldfastRefundsFail fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_items{kind="failed_refunds"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastRefundsFail
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '1 refunds failed or were returned, and need manual review'
              runbook_url: 'https://docs.example.com/runbook.html#a-refund-has-failed'

  - name: HoldfastRefundsFail stays quiet once the refund is sent again
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_items{kind="failed_refunds"}'
        values: '1x7 0x3'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastRefundsFail
        exp_alerts: []

  - name: HoldfastWithdrawalsInReview fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="reviews"}'
        values: '18000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastWithdrawalsInReview
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A withdrawal has waited 5h 0m 0s and needs approval by two operators'
              runbook_url: 'https://docs.example.com/runbook.html#withdrawals-wait'

  - name: HoldfastWithdrawalsInReview stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="reviews"}'
        values: '14000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastWithdrawalsInReview
        exp_alerts: []

  - name: HoldfastPayoutsPaused fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_payout_pauses{job="holdfast-relay"}'
        values: '1x250'
      - series: 'holdfast_payout_pauses{job="holdfast-payout"}'
        values: '0x250'
    alert_rule_test:
      - eval_time: 241m
        alertname: HoldfastPayoutsPaused
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '1 payout pauses have been active for four hours'
              runbook_url: 'https://docs.example.com/runbook.html#payouts-are-paused'

  - name: HoldfastPayoutsPaused stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_payout_pauses{job="holdfast-relay"}'
        values: '1x100 0 1x150'
    alert_rule_test:
      - eval_time: 241m
        alertname: HoldfastPayoutsPaused
        exp_alerts: []

  - name: HoldfastPasswordLockSurge fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_password_locks_total{until="15_minutes"}'
        values: '0+3x30'
      - series: 'holdfast_password_locks_total{until="24_hours"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastPasswordLockSurge
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: '45 sellers were locked by wrong passwords within 15 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#many-sellers-are-locked-at-once'

  - name: HoldfastPasswordLockSurge stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_password_locks_total{until="15_minutes"}'
        values: '0+1x30'
      - series: 'holdfast_password_locks_total{until="24_hours"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastPasswordLockSurge
        exp_alerts: []

  - name: HoldfastPasswordsWrong fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_password_checks_total{result="wrong"}'
        values: '0+2x60'
      - series: 'holdfast_password_checks_total{result="right"}'
        values: '0+1x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastPasswordsWrong
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '60 password attempts failed in the last 30 minutes, more than half'
              runbook_url: 'https://docs.example.com/runbook.html#most-passwords-are-wrong'

  - name: HoldfastPasswordsWrong stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_password_checks_total{result="wrong"}'
        values: '0+2x60'
      - series: 'holdfast_password_checks_total{result="right"}'
        values: '0+9x60'
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastPasswordsWrong
        exp_alerts: []

  # A process shows its counters as 0 from its start, so that a burst from nothing is seen.
  - name: HoldfastPasswordLockSurge fires for the first locks that a process ever counts
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_password_locks_total{until="15_minutes"}'
        values: '0x9 30x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastPasswordLockSurge
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: '30 sellers were locked by wrong passwords within 15 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#many-sellers-are-locked-at-once'

  - name: HoldfastTransferOld stays quiet over a weekend by hand
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_transfer_seconds'
        values: '432000x70'
      - series: 'holdfast_oldest_transfer_business_seconds'
        values: '259200x70'
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastTransferOld
        exp_alerts: []

  - name: HoldfastTransferOld fires after four business days by hand
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_oldest_transfer_seconds'
        values: '604800x70'
      - series: 'holdfast_oldest_transfer_business_seconds'
        values: '432000x70'
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastTransferOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A transfer has had no final bank status for 7d 0h 0m 0s'
              runbook_url: 'https://docs.example.com/runbook.html#a-transfer-takes-days'
