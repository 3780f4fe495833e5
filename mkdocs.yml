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
  - Shops:
      - Integrate:
          - shops/terms.md
          - shops/integrate.md
          - shops/refunds.md
          - shops/errors.md
          - shops/cards.md
      - Other ways to connect:
          - shops/http.md
          - shops/amqp.md
      - Orders:
          - shops/deliveries.md
          - shops/buyer-page.md
          - shops/recipes.md
          - shops/books.md
      - Sellers:
          - shops/sellers.md
          - shops/passkeys.md
  - Finance:
      - Routine:
          - finance/every-day.md
          - finance/stopping-payouts.md
          - finance/close-a-month.md
      - Decisions:
          - finance/approvals.md
          - finance/approve-withdrawals.md
          - finance/refund-a-buyer.md
          - finance/unmatched-credits.md
          - finance/card-settlements.md
      - Books and data:
          - finance/ledger.md
          - finance/safeguarding.md
          - finance/move-in.md
          - finance/personal-data.md
  - Operate:
      - One machine:
          - operate/banks.md
          - operate/one-machine.md
          - operate/restore.md
      - Several machines:
          - operate/deploying.md
          - operate/containers.md
          - operate/servers.md
          - operate/connector.md
      - Run:
          - operate/scaling.md
          - operate/monitoring.md
          - runbook.md
      - Recover and upgrade:
          - operate/backup.md
          - operate/recover.md
          - operate/move.md
          - operate/upgrade.md
          - operate/upgrade-notes.md
      - Secure:
          - operate/security.md
          - operate/rotate-secrets.md
  - Reference:
      - Shops' interface:
          - reference/http.md
          - reference/python-client.md
          - reference/contract.md
          - reference/events.md
          - reference/reasons.md
          - reference/card-losses.md
      - Installation:
          - reference/commands.md
          - reference/settings.md
          - reference/metrics.md
          - reference/systems.md
      - Data:
          - reference/tables.md
          - reference/accounts.md
          - reference/database-roles.md
      - Banks:
          - reference/bank-profile.md
          - reference/bank-files.md
  - Internals:
      - internals/architecture.md
      - internals/changing.md
      - internals/decisions.md
      - internals/guarantees.md
      - internals/performance.md
      - internals/bank.md
