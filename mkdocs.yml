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
  features: [navigation.sections, navigation.top, content.code.copy, toc.follow]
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
# Every page of docs/ must be listed here.
nav:
  - Overview: index.md
  - Get started:
      - Quick start: start/quick-start.md
      - Sandbox: start/sandbox.md
      - Concepts: start/concepts.md
  - Shop developers:
      - Integrate a shop: shops/integrate.md
      - Webhooks: shops/webhooks.md
      - Seller page: shops/seller-page.md
      - Optional features:
          - Card payments: shops/cards.md
          - Scheduled payouts: shops/scheduled-payouts.md
          - Verify sellers: shops/verification.md
      - Reference:
          - HTTP API: reference/http.md
          - Message contract: reference/contract.md
          - Events: reference/events.md
  - Finance and support:
      - Web console: finance/console.md
      - Stop payouts: finance/stopping-payouts.md
      - Ledger and reconciliation: finance/ledger.md
      - Close a month: finance/close-a-month.md
      - Sellers' totals: finance/seller-totals.md
      - Move in: finance/move-in.md
      - Reference:
          - Security and approvals: operate/security.md
          - Personal data: finance/personal-data.md
          - Commands: reference/commands.md
          - Tables: reference/tables.md
  - SREs:
      - Deploy: operate/deploying.md
      - systemd: operate/systemd.md
      - Container image: operate/image.md
      - Compose: operate/compose.md
      - Kubernetes: operate/kubernetes.md
      - Connect a bank: operate/banks.md
      - Monitoring: operate/monitoring.md
      - Backup and recovery: operate/backup.md
      - What a replay does: operate/replay.md
      - Reference:
          - Runbook: runbook.md
          - Upgrade: operate/upgrade.md
          - Roll back: operate/roll-back.md
          - Notes by release: operate/upgrade-notes.md
          - Scale to a cluster: operate/scaling.md
          - Retention: operate/retention.md
          - Bank file formats: reference/bank-files.md
          - Settings: reference/settings.md
          - Metrics: reference/metrics.md
          - Database roles: reference/database-roles.md
  - Maintainers:
      - Architecture: internals/architecture.md
      - Messaging: internals/messaging.md
      - Compatibility rules: internals/changing.md
      - Reference:
          - Design decisions: internals/decisions.md
          - Guarantees: internals/guarantees.md
          - Performance: internals/performance.md
          - Bank interface: internals/bank.md
