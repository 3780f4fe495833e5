# Non-secret settings. The Secrets and the other ConfigMaps come from `holdfast init --for kubernetes`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-settings
  namespace: holdfast
data:
  HOLDFAST_ENVIRONMENT: production
  HOLDFAST_LOG_FORMAT: json
  HOLDFAST_DRAIN_SECONDS: "25"
  HOLDFAST_WORKER_THREADS: "2"
  HOLDFAST_DATABASE_POOL_SIZE: "4"
  HOLDFAST_METRICS_ADDRESS: 0.0.0.0
  HOLDFAST_METRICS_PORT: "9464"
  # For the seller page, and the links that the API creates, unless `init` had --sellers-url:
  # HOLDFAST_SELLERS_URL: https://payouts.example.com
