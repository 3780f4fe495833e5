# Alerts on the console's to-do list.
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
          description: >-
            The audit found inconsistent records or overdue work. The alert lasts until an audit passes.

            Action: Save the output of `holdfast audit --json`. Pause payouts unless it reports only overdue work.
            Inspect its example rows with `holdfast trace`, and find out who can write to the database (runbook: The
            audit fails).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-audit-fails'

      # Paying it in before the bank's day ends avoids HoldfastMoneyMissing and the pause of payouts.
      - alert: HoldfastShortfallBooked
        expr: 'max(holdfast_todo_items{kind="shortfall", installation=""}) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Client money is missing in {{ $value }} currencies; the to-do list has the amounts'
          description: >-
            The ledger shows that client money is missing. By default, the day's close will pause all payouts.

            Action: Transfer the amount to a client account today, and book it with `holdfast book funding`.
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
          description: >-
            A proposal has waited four hours for a second operator. With `bank.by_hand`, only business days count, and
            added statements have their own alert.

            Action: Have a second operator approve or reject it. The console's Approvals page and `holdfast proposal
            list` show it.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-proposal-waits'

      # The approvals process normally executes a request within a second.
      - alert: HoldfastRequestsNotExecuted
        expr: 'max(holdfast_todo_oldest_seconds{kind="unprocessed", installation=""}) > 600'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'An operator request has waited {{ $value | humanizeDuration }} to be executed'
          description: >-
            A command or approved proposal has waited ten minutes.

            Action: Start the `approvals` process, or read its log.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#requests-are-not-executed'

      # Weekends and the bank's holidays do not count.
      - alert: HoldfastBankingByHandWaits
        expr: 'max by (what) (holdfast_by_hand_wait_seconds{installation=""}) > 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Banking by hand: {{ $labels.what }} have waited for more than a business day'
          description: >-
            Manual banking has waited for more than a business day. The label `what` names the task.

            Action: For `payments`, export the payment files from the to-do list, upload them to the bank and have them
            signed. For `exports`, add the statements up to yesterday; if the bank has none for days without entries,
            set `statements.every_business_day = false` and confirm such days with `holdfast bank account quiet`. For
            `approvals`, approve the added statement.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#payments-or-statements-wait-for-an-operator'

      # Some parcels are always late, and the shop is told first.
      - alert: HoldfastDeliveriesOverdue
        expr: 'max(holdfast_todo_oldest_seconds{kind="deliveries", installation=""}) > 14 * 86400'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A delivery has been overdue for {{ $value | humanizeDuration }}, and its money stays held'
          description: >-
            A paid order has no delivery 14 days after its deadline, so its money stays held. If that affects all its
            orders, the shop does not send `order.delivered`.

            Action: Ask the shop to report or postpone each delivery. If the parcel is lost, refund the buyer from that
            seller's share. If the shop is gone, record the delivery or the refund yourself.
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
          description: >-
            A to-do item without an alert of its own is over a day old. With `bank.by_hand`, only business days count.

            Action: Follow its remedy in the console's overview or in `holdfast todo`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-to-do-item-is-overdue'
