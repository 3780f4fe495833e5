# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/todo.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastAuditFailed fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_items{kind="failed_audit"}'
        values: '0 2x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastAuditFailed
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The last audit failed'
              runbook_url: 'https://docs.example.com/runbook.html#the-audit-fails'

  - name: HoldfastAuditFailed stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_items{kind="failed_audit"}'
        values: '2 0x3'
      - series: 'holdfast_todo_items{kind="proposals"}'
        values: '1x4'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastAuditFailed
        exp_alerts: []

  - name: HoldfastProposalWaits fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="proposals"}'
        values: '18000x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastProposalWaits
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A proposal has waited 5h 0m 0s for a second operator'
              runbook_url: 'https://docs.example.com/runbook.html#a-proposal-waits'

  - name: HoldfastProposalWaits stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="proposals"}'
        values: '14000x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastProposalWaits
        exp_alerts: []

  - name: HoldfastShortfallBooked fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_items{kind="shortfall"}'
        values: '2x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastShortfallBooked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'Client money is missing in 2 currencies; the to-do list has the amounts'
              runbook_url: 'https://docs.example.com/runbook.html#a-shortfall-is-booked'

  - name: HoldfastShortfallBooked stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_items{kind="shortfall"}'
        values: '0x10 1x10'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastShortfallBooked
        exp_alerts: []

  - name: HoldfastRequestsNotExecuted fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="unprocessed"}'
        values: '660x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastRequestsNotExecuted
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'An operator request has waited 11m 0s to be executed'
              runbook_url: 'https://docs.example.com/runbook.html#requests-are-not-executed'

  - name: HoldfastRequestsNotExecuted stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="unprocessed"}'
        values: '90x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastRequestsNotExecuted
        exp_alerts: []

  - name: HoldfastDeliveriesOverdue fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="deliveries"}'
        values: '1296000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastDeliveriesOverdue
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A delivery has been overdue for 15d 0h 0m 0s, and its money stays held'
              runbook_url: 'https://docs.example.com/runbook.html#deliveries-are-overdue'

  - name: HoldfastDeliveriesOverdue stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="deliveries"}'
        values: '1123200x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastDeliveriesOverdue
        exp_alerts: []
      - eval_time: 16m
        alertname: HoldfastTodoOverdue
        exp_alerts: []

  - name: HoldfastTodoOverdue fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="deposits"}'
        values: '90000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastTodoOverdue
        exp_alerts:
          - exp_labels: {severity: warning, kind: deposits}
            exp_annotations:
              summary: 'A to-do item of the kind deposits is 1d 1h 0m 0s old'
              runbook_url: 'https://docs.example.com/runbook.html#a-to-do-item-is-overdue'

  - name: HoldfastTodoOverdue stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="deposits"}'
        values: '80000x20'
      - series: 'holdfast_todo_oldest_seconds{kind="proposals"}'
        values: '90000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastTodoOverdue
        exp_alerts: []

  - name: HoldfastBankingByHandWaits fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_by_hand_wait_seconds{what="payments"}'
        values: '90000x20'
      - series: 'holdfast_by_hand_wait_seconds{what="exports"}'
        values: '90000x20'
      - series: 'holdfast_by_hand_wait_seconds{what="approvals"}'
        values: '90000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastBankingByHandWaits
        exp_alerts:
          - exp_labels: {severity: warning, what: payments}
            exp_annotations:
              summary: 'Banking by hand: payments have waited for more than a business day'
              runbook_url: 'https://docs.example.com/runbook.html#payments-or-statements-wait-for-an-operator'
          - exp_labels: {severity: warning, what: exports}
            exp_annotations:
              summary: 'Banking by hand: exports have waited for more than a business day'
              runbook_url: 'https://docs.example.com/runbook.html#payments-or-statements-wait-for-an-operator'
          - exp_labels: {severity: warning, what: approvals}
            exp_annotations:
              summary: 'Banking by hand: approvals have waited for more than a business day'
              runbook_url: 'https://docs.example.com/runbook.html#payments-or-statements-wait-for-an-operator'

  - name: HoldfastBankingByHandWaits stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_by_hand_wait_seconds{what="payments"}'
        values: '80000x20'
      - series: 'holdfast_by_hand_wait_seconds{what="exports"}'
        values: '80000x20'
      - series: 'holdfast_by_hand_wait_seconds{what="approvals"}'
        values: '80000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastBankingByHandWaits
        exp_alerts: []

  - name: HoldfastProposalWaits stays quiet over a weekend by hand
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="proposals"}'
        values: '200000x3'
      - series: 'holdfast_todo_oldest_business_seconds{kind="proposals"}'
        values: '0x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastProposalWaits
        exp_alerts: []

  - name: HoldfastProposalWaits fires after four hours of a business day by hand
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="proposals"}'
        values: '200000x3'
      - series: 'holdfast_todo_oldest_business_seconds{kind="proposals"}'
        values: '18000x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastProposalWaits
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A proposal has waited 5h 0m 0s for a second operator'
              runbook_url: 'https://docs.example.com/runbook.html#a-proposal-waits'

  - name: HoldfastTodoOverdue stays quiet over a weekend by hand
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="deposits"}'
        values: '250000x20'
      - series: 'holdfast_todo_oldest_business_seconds{kind="deposits"}'
        values: '80000x20'
      - series: 'holdfast_todo_oldest_seconds{kind="payments_to_take"}'
        values: '270000x20'
      - series: 'holdfast_todo_oldest_business_seconds{kind="payments_to_take"}'
        values: '90000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastTodoOverdue
        exp_alerts: []

  - name: HoldfastTodoOverdue fires after a business day by hand
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_todo_oldest_seconds{kind="deposits"}'
        values: '262800x20'
      - series: 'holdfast_todo_oldest_business_seconds{kind="deposits"}'
        values: '90000x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastTodoOverdue
        exp_alerts:
          - exp_labels: {severity: warning, kind: deposits}
            exp_annotations:
              summary: 'A to-do item of the kind deposits is 3d 1h 0m 0s old'
              runbook_url: 'https://docs.example.com/runbook.html#a-to-do-item-is-overdue'
