# Alerts on the console's to-do list. See docs/runbook.md for what to do about each.
groups:
  - name: holdfast-todo
    rules:

      # It lasts until an audit passes.
      - alert: HoldfastAuditFailed
        expr: 'max(holdfast_todo_items{kind="failed_audit", installation=""}) > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'The last audit failed'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-audit-fails'

      # Paying it in before the bank's day ends avoids HoldfastMoneyMissing and the pause of payouts.
      - alert: HoldfastShortfallBooked
        expr: 'max(holdfast_todo_items{kind="shortfall", installation=""}) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Client money is missing in {{ $value }} currencies; the to-do list has the amounts'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-shortfall-is-booked'

      # A proposal lapses after three days. The ages in business days exist only while operators bank by hand.
      - alert: HoldfastProposalWaits
        expr: |-
          (
            max(holdfast_todo_oldest_business_seconds{kind="proposals", installation=""})
            or max(holdfast_todo_oldest_seconds{kind="proposals", installation=""})
          ) > 4 * 3600
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'A proposal has waited {{ $value | humanizeDuration }} for a second operator'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-proposal-waits'

      # The approvals process normally executes a request within a second.
      - alert: HoldfastRequestsNotExecuted
        expr: 'max(holdfast_todo_oldest_seconds{kind="unprocessed", installation=""}) > 600'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'An operator request has waited {{ $value | humanizeDuration }} to be executed'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#requests-are-not-executed'

      # Weekends and the bank's holidays do not count.
      - alert: HoldfastBankingByHandWaits
        expr: 'max by (what) (holdfast_by_hand_wait_seconds{installation=""}) > 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Banking by hand: {{ $labels.what }} have waited for more than a business day'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#payments-or-statements-wait-for-an-operator'

      # Some parcels are always late, and the shop is told first.
      - alert: HoldfastDeliveriesOverdue
        expr: 'max(holdfast_todo_oldest_seconds{kind="deliveries", installation=""}) > 14 * 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A delivery has been overdue for {{ $value | humanizeDuration }}, and its money stays held'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#deliveries-are-overdue'

      # Covers every kind, including new ones, except those that another rule reports in full and sooner.
      - alert: HoldfastTodoOverdue
        expr: |-
          max by (kind) (holdfast_todo_oldest_seconds{
            kind!~"shortfall|payments_to_take|statements_to_add|deliveries",
            kind!~"data_loss|failed_audit|stopped_processes|unreconciled|paused|paused_releases|unprocessed",
            kind!~"proposals|reviews|failed_refunds|card_refunds|suspense|disputes|full_queues|webhooks",
            installation=""
          }) > 86400
          unless max by (kind) (holdfast_todo_oldest_business_seconds{installation=""}) <= 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A to-do item of the kind {{ $labels.kind }} is {{ $value | humanizeDuration }} old'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-to-do-item-is-overdue'
