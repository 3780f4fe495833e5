# The whole installation, for Argo CD. Remove the folders of processes that you do not run.
#
# The resources' sync waves follow the upgrade page: 0 settings, 1 the migration, 2 approvals, 3 the other workers,
# 4 the relays, 5 the optional processes, autoscaling and scheduled jobs, for which nothing waits. These annotations
# have not been tried with Argo CD. kubectl and Flux ignore them, so with those, apply before-update first.
#
# after-update is left out: it finalizes the upgrade, after which there is no rollback. Apply it by hand.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - before-update
  - workers
  - bank
  - webhooks
  - api
  - sellers
  - console
  - jobs
  - monitoring
  # Add this once fetch/fetch.yaml names your payment provider:
  # - fetch
