# `make docs` builds the documentation site into .local/site, offline.
site_name: Holdfast
site_description: An escrow engine on RabbitMQ and PostgreSQL
docs_dir: docs
site_dir: .local/site
use_directory_urls: false # the site can be read from disk, without a server
exclude_docs: |
  *.py
  *.dot
  __pycache__/
hooks: [docs/site_commands.py]
extra_css: [site.css]
extra:
  polyfills: [javascripts/iframe-worker.js] # otherwise the `offline` plugin loads it from a CDN
theme:
  name: material
  font: false # no external requests
  features: [navigation.tabs, navigation.sections, navigation.top, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: teal
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: teal
      toggle: {icon: material/weather-sunny, name: Light}
plugins: [search, offline] # `offline` makes search work from disk
markdown_extensions:
  - admonition
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight: {pygments_lang_class: true}
  - pymdownx.superfences
validation:
  nav: {omitted_files: info, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}
# Every other page of docs/ must be listed here. Each tab is a folder; deployed alerts link to runbook.md, so it stays.
nav:
  - Start:
      - Overview: index.md
      - start/quick-start.md
      - start/what-you-need.md
      - start/concepts.md
      - start/states.md
      - start/local-installation.md
      - start/sandbox.md
      - start/glossary.md
  - Shops:
      - Integrate:
          - shops/terms.md
          - shops/integrate.md
          - shops/refunds.md
          - shops/errors.md
          - shops/cards.md
      - Other ways to connect:
          - shops/connect-with-http.md
          - shops/webhooks.md
          - shops/amqp.md
          - shops/examples.md
      - Go live:
          - shops/test.md
          - shops/onboarding.md
      - Orders:
          - shops/buyer-page.md
          - shops/change-an-order.md
          - shops/cancel-an-order.md
          - shops/late-parcel.md
          - shops/books.md
      - Sellers:
          - shops/seller-page.md
          - shops/password-reset.md
          - shops/passkeys.md
          - shops/lost-device.md
          - shops/own-screens.md
          - shops/scheduled-payouts.md
          - shops/verification.md
          - shops/ban-a-seller.md
          - shops/charge-a-seller.md
          - shops/credit-a-seller.md
      - Other terms:
          - shops/holdback.md
          - shops/standing-rules.md
  - Finance:
      - Routine:
          - finance/every-day.md
          - finance/stopping-payouts.md
          - finance/close-a-month.md
      - Tools and checks:
          - finance/console.md
          - finance/approvals.md
          - finance/reconcile.md
          - finance/safeguarding.md
      - Cases:
          - finance/refund-a-buyer.md
          - finance/unmatched-credits.md
          - finance/partial-chargebacks.md
          - finance/record-deliveries.md
          - finance/card-settlements.md
          - finance/personal-data.md
          - finance/move-in.md
          - finance/approve-withdrawals.md
      - Books:
          - finance/ledger.md
          - finance/platform-balance.md
          - finance/seller-totals.md
  - Operate:
      - One machine:
          - operate/one-machine.md
          - operate/banks.md
          - operate/restore.md
          - operate/run-one-machine.md
          - operate/restore-cases.md
      - Several machines:
          - operate/deploying.md
          - operate/systemd.md
          - operate/image.md
          - operate/compose.md
          - operate/kubernetes.md
          - operate/init.md
          - operate/rehearse.md
          - operate/staging.md
      - Servers:
          - operate/rabbitmq.md
          - operate/postgresql.md
          - operate/managed-services.md
          - operate/high-availability.md
      - Bank:
          - operate/connector.md
          - operate/bank-client.md
          - operate/sftp-and-pgp.md
          - operate/payment-references.md
          - operate/fetch-reports.md
      - Run:
          - operate/processes.md
          - operate/serve-console.md
          - operate/monitoring.md
          - runbook.md
          - operate/scheduled-jobs.md
          - operate/scaling.md
          - operate/retention.md
      - Recover and upgrade:
          - operate/backup.md
          - operate/move.md
          - operate/without-stream.md
          - operate/lost-broker.md
          - operate/lost-connector.md
          - operate/data-loss.md
          - operate/replay.md
          - operate/lost-events.md
          - operate/upgrade.md
          - operate/upgrade-notes.md
          - operate/roll-back.md
      - Secure:
          - operate/security.md
          - operate/logins.md
          - operate/rotate-secrets.md
          - operate/audit.md
  - Reference:
      - Shops' interface:
          - reference/http.md
          - reference/python-client.md
          - reference/contract.md
          - reference/events.md
          - reference/reasons.md
          - reference/seller-rules.md
          - reference/refunds.md
          - reference/interruptions.md
      - Cards:
          - reference/card-payments.md
          - reference/card-notices.md
          - reference/card-webhooks.md
          - reference/card-losses.md
          - reference/card-events.md
      - Money:
          - reference/clawbacks.md
          - reference/unsent-payouts.md
          - reference/period-end.md
      - Installation:
          - reference/commands.md
          - reference/settings.md
          - reference/metrics.md
          - reference/systems.md
      - Data:
          - reference/tables.md
          - reference/accounts.md
          - reference/database-roles.md
          - reference/stored-data.md
      - Banks:
          - reference/bank-profile.md
          - reference/bank-files.md
          - reference/taking-payments.md
          - reference/statements.md
          - reference/provider-reports.md
          - reference/bank-entries.md
          - reference/transfer-gate.md
  - Internals:
      - internals/architecture.md
      - internals/messaging.md
      - internals/changing.md
      - internals/decisions.md
      - internals/guarantees.md
      - internals/simulation.md
      - internals/performance.md
      - internals/benchmarks.md
      - internals/seller-totals.md
      - internals/safeguarding.md
      - internals/bank.md
