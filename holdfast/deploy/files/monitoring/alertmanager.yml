# An example Alertmanager configuration. Replace the three URLs, or use any other kind of receiver.
route:
  receiver: working-hours
  group_by: [alertname]
  group_wait: 30s
  repeat_interval: 12h
  routes:
    # About one request every two minutes. Have the receiving service call you after ten minutes without one.
    - matchers: ['alertname="HoldfastHeartbeat"']
      receiver: heartbeat
      group_wait: 0s
      group_interval: 1m
      repeat_interval: 1m
    - matchers: ['severity="critical"']
      receiver: on-call
      group_wait: 10s
      repeat_interval: 1h

receivers:
  - name: on-call
    webhook_configs: [{url: "https://alerts.invalid/on-call"}]
  - name: working-hours
    webhook_configs: [{url: "https://alerts.invalid/working-hours"}]
  - name: heartbeat
    webhook_configs: [{url: "https://alerts.invalid/heartbeat", send_resolved: false}]
