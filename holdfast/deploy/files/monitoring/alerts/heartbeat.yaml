# The one alert that always fires. Route it to a service that calls you when it stops: see ../alertmanager.yml.
groups:
  - name: holdfast-heartbeat
    rules:

      - alert: HoldfastHeartbeat
        expr: 'count(up{job=~"holdfast-.+", installation=""}) > 0'
        for: 0m
        labels: {severity: none}
        annotations:
          summary: 'Prometheus monitors Holdfast, and Alertmanager delivers its alerts'
          description: >-
            This alert always fires. If it does not reach you, no other alert will.

            Action: If it stops, check that Prometheus and Alertmanager run, and that Prometheus has Holdfast's targets
            with the `installation` label that the rule selects.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-heartbeat-has-stopped'
