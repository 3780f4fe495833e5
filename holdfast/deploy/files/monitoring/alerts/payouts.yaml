# Alerts on passwords, withdrawals and outgoing bank transfers.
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
          description: >-
            For an hour the bank has not said whether it made some transfers (`bank_gave_no_answer`). Holdfast keeps
            polling, and will not pay twice.

            Action: If `holdfast doctor` cannot reach the bank, fix the connection. Otherwise ask the bank about each
            transfer. After a day, record its written answer from the to-do list, or with `holdfast withdrawal resolve`,
            `refund resolve`, `shop payout resolve` or `suspense resolve`.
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
          description: >-
            After four days the bank has neither paid nor rejected a transfer. With `bank.by_hand`, only business days
            count.

            Action: Ask the bank. Sign the payment file if it waits there. If it has lapsed unsigned, cancel its
            payments (runbook: An accepted file is never paid).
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
          description: >-
            The bank rejects or returns over 10% of payouts.

            Action: If one reason dominates, such as a limit or a format error, pause payouts and ask the bank.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#payouts-fail'

      # Money may have moved differently from the ledger. Each hourly status query counts the discrepancy again.
      - alert: HoldfastBankSurprises
        expr: sum(increase(holdfast_bank_surprises_total{installation=""}[2h])) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} bank status discrepancies in two hours need manual review'
          description: >-
            The ledger may be wrong: the bank's reports on a transfer conflict (`bank_contradicts_itself`), a statement
            entry matches no transfer (`bank_line_fits_no_instruction`), or the bank paid another account
            (`bank_paid_another_account`). Nothing is resent.

            Action: Run `holdfast recover report`, and ask the bank in writing what it moved. If it paid a payout that
            Holdfast shows as failed, the seller has the money twice: pause that shop's payouts. If it paid another
            account, follow the report's remedy and docs/operate/recover.md.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-bank-contradicts-itself'

      # A buyer is waiting for the money, and refunds are not retried automatically.
      - alert: HoldfastRefundsFail
        expr: 'max(holdfast_todo_items{kind="failed_refunds", installation=""}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} refunds failed or were returned, and need manual review'
          description: >-
            A buyer has not been repaid: the bank rejected or returned a refund (`refund_failed`), or a netted one is
            owed again (`netted_refunds_reopened`). Nothing is retried automatically. Or a refund that you paid by hand
            lacks its debit.

            Action: Read the reason in `holdfast refund list --state failed`. After a full chargeback nothing is due,
            unless the order is paid again. Otherwise use `holdfast refund retry`, which deducts a partial chargeback,
            or pay by hand (runbook: A refund has failed). Undo a mistaken refund with `holdfast refund correct`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-refund-has-failed'

      # By age: on a busy day the list may never be empty, although each withdrawal is reviewed in time.
      - alert: HoldfastWithdrawalsInReview
        expr: 'max(holdfast_todo_oldest_seconds{kind="reviews", installation=""}) > 4 * 3600'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A withdrawal has waited {{ $value | humanizeDuration }} and needs approval by two operators'
          description: >-
            Withdrawals have waited four hours for manual review.

            Action: Approve or reject those in `holdfast withdrawal list`, and those `under_review` in `holdfast payouts
            list` (docs/finance/approve-withdrawals.md). After an account takeover, remove the thief's account with
            `holdfast seller destination remove`, and freeze the seller until the password is replaced.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#withdrawals-wait'

      # Pauses are deliberate; this is a reminder in case one was forgotten.
      - alert: HoldfastPayoutsPaused
        expr: max(holdfast_payout_pauses{installation=""}) > 0
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} payout pauses have been active for four hours'
          description: >-
            Payouts and refunds have been paused for four hours, by an operator, a shortfall or a suspicious debit.

            Action: Resolve the cause, and then resume. The console's Bank page and `holdfast payouts status` show who
            paused and why.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#payouts-are-paused'

      # Dozens of lockouts at once mean password guessing, or a platform that seals passwords incorrectly.
      - alert: HoldfastPasswordLockSurge
        expr: sum(increase(holdfast_password_locks_total{installation=""}[15m])) > 20
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} sellers were locked by wrong passwords within 15 minutes'
          description: >-
            Over 20 sellers were locked out within 15 minutes. `seller_locked` in the payout log names the shop.

            Action: Ask the shop about recent deployments. For an attack, pause its payouts, review its recent
            withdrawals, and suspend it if it does not respond. For a bug, unlock the sellers once it is fixed.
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
          description: >-
            Over half of the last 30 minutes' passwords were wrong, because of an attack or a shop's bug.

            Action: Contact the shop. For an attack, pause its payouts and review its recent withdrawals. Escalate at
            once if sellers dispute one.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#most-passwords-are-wrong'
