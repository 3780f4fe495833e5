# Each alert of this file: once where it fires, once where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/bank.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastConnectorGone fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-bank-events",instance="a"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastConnectorGone
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast-bank}
            exp_annotations:
              summary: 'Prometheus finds no bank connector'
              runbook_url: 'https://docs.example.com/runbook.html#the-connector-is-not-scraped'

  - name: HoldfastConnectorGone stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'up{job="holdfast-bank",instance="a"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastConnectorGone
        exp_alerts: []

  - name: HoldfastBankFilesRefused fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_refused'
        values: '2x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastBankFilesRefused
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: '2 files from the bank could not be read and need manual review'
              runbook_url: 'https://docs.example.com/runbook.html#a-bank-file-was-refused'

  - name: HoldfastBankFilesRefused stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_refused'
        values: '0x14 2x5'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastBankFilesRefused
        exp_alerts: []

  - name: HoldfastBankStatementBreaks fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_statement_breaks{what="gap"}'
        values: '1x40'
      - series: 'holdfast_bank_statement_breaks{what="missing_day"}'
        values: '2x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankStatementBreaks
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'Bank statements have 3 continuity breaks'
              runbook_url: 'https://docs.example.com/runbook.html#statements-are-not-continuous'

  - name: HoldfastBankStatementBreaks stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_statement_breaks{what="gap"}'
        values: '0x40'
      - series: 'holdfast_bank_statement_breaks{what="missing_day"}'
        values: '0x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankStatementBreaks
        exp_alerts: []

  - name: HoldfastBankFilesUnanswered fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_unanswered'
        values: '1x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankFilesUnanswered
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The bank has sent no status for 1 payment files for a day'
              runbook_url: 'https://docs.example.com/runbook.html#the-bank-does-not-answer-a-payment-file'

  - name: HoldfastBankFilesUnanswered stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_unanswered'
        values: '0x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankFilesUnanswered
        exp_alerts: []

  - name: HoldfastProviderFetchFailing fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_provider_fetch_age_seconds{provider="acme-stripe"}'
        values: '21600+60x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastProviderFetchFailing
        exp_alerts:
          - exp_labels: {severity: warning, provider: acme-stripe}
            exp_annotations:
              summary: 'The reports of acme-stripe have not been fetched in full for six hours'
              runbook_url: 'https://docs.example.com/runbook.html#reports-are-not-fetched'

  - name: HoldfastProviderFetchFailing stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_provider_fetch_age_seconds{provider="acme-stripe"}'
        values: '7200+60x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastProviderFetchFailing
        exp_alerts: []

  - name: HoldfastBankFileOutcomeUnknown fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_unknown'
        values: '1x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankFileOutcomeUnknown
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'It is unknown whether the bank has 1 payment files'
              runbook_url: 'https://docs.example.com/runbook.html#the-outcome-of-an-upload-is-unknown'

  - name: HoldfastBankFileOutcomeUnknown stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_unknown'
        values: '0x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankFileOutcomeUnknown
        exp_alerts: []

  - name: HoldfastBankFileStopped fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_stopped'
        values: '1x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankFileStopped
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'A stop keeps 1 payment files from being uploaded'
              runbook_url: 'https://docs.example.com/runbook.html#a-stop-holds-a-payment-file'

  - name: HoldfastBankFileStopped stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_files_stopped'
        values: '0x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankFileStopped
        exp_alerts: []

  - name: HoldfastBankPaymentsHeld fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_payments_held'
        values: '1x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankPaymentsHeld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The bank holds 1 payments and may need a decision'
              runbook_url: 'https://docs.example.com/runbook.html#the-bank-holds-payments'

  - name: HoldfastBankPaymentsHeld stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_payments_held'
        values: '0x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankPaymentsHeld
        exp_alerts: []

  - name: HoldfastBankPgpKeyExpires fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_pgp_key_remaining_seconds{fingerprint="AB"}'
        values: '2500000x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankPgpKeyExpires
        exp_alerts:
          - exp_labels: {severity: warning, fingerprint: AB}
            exp_annotations:
              summary: 'The PGP key AB expires within 30 days, or has expired'
              runbook_url: 'https://docs.example.com/runbook.html#a-pgp-key-expires'

  - name: HoldfastBankPgpKeyExpires stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_pgp_key_remaining_seconds{fingerprint="AB"}'
        values: '2600000x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankPgpKeyExpires
        exp_alerts: []

  - name: HoldfastBankRejectionUnmatched fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_rejections_unmatched'
        values: '1x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankRejectionUnmatched
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The bank rejected 1 files without naming them'
              runbook_url: 'https://docs.example.com/runbook.html#the-bank-rejected-a-file-without-naming-it'

  - name: HoldfastBankRejectionUnmatched stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_rejections_unmatched'
        values: '0x40'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastBankRejectionUnmatched
        exp_alerts: []

  - name: HoldfastBankHolidaysRunOut fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_holidays_remaining_seconds{bank="haus"}'
        values: '2505600x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastBankHolidaysRunOut
        exp_alerts:
          - exp_labels: {severity: warning, bank: haus}
            exp_annotations:
              summary: 'The holidays in the profile of haus end within 30 days, or have ended'
              runbook_url: 'https://docs.example.com/runbook.html#the-banks-holidays-run-out'

  - name: HoldfastBankHolidaysRunOut stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_holidays_remaining_seconds{bank="haus"}'
        values: '2678400x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: HoldfastBankHolidaysRunOut
        exp_alerts: []

  - name: HoldfastBankRoundFails fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_round_fails{what="payments"}'
        values: '1x40'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastBankRoundFails
        exp_alerts:
          - exp_labels: {severity: warning, what: payments}
            exp_annotations:
              summary: 'The bank connector task payments has been failing for 10 minutes'
              runbook_url: 'https://docs.example.com/runbook.html#the-connector-is-failing'

  - name: HoldfastBankRoundFails stays quiet
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_bank_round_fails{what="payments"}'
        values: '1x5 0 1x8'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastBankRoundFails
        exp_alerts: []
