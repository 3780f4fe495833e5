# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/heartbeat.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastHeartbeat fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-relay"}'
        values: '1x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastHeartbeat
        exp_alerts:
          - exp_labels: {severity: none}
            exp_annotations:
              summary: 'Prometheus monitors Holdfast, and Alertmanager delivers its alerts'
              runbook_url: 'https://docs.example.com/runbook.html#the-heartbeat-has-stopped'

  - name: HoldfastHeartbeat stops if Prometheus has none of our processes
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="rabbitmq"}'
        values: '1x3'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastHeartbeat
        exp_alerts: []
