# Alerts on the bank connector's metrics.
groups:
  - name: holdfast-bank
    rules:

      # Without its metrics no rule below can fire. Leave this file out if you run a connector of your own.
      - alert: HoldfastConnectorGone
        expr: 'absent(up{job="holdfast-bank", installation=""})'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no bank connector'
          description: >-
            Prometheus has no target in the job `holdfast-bank`, so the connector's alerts cannot fire.

            Action: Start the connector, or add it to Prometheus. With a connector of your own, remove
            `alerts/bank.yaml`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-connector-is-not-scraped'

      # Nothing in such a file is published, including buyers' credits and payout results.
      - alert: HoldfastBankFilesRefused
        expr: max(holdfast_bank_files_refused{installation=""}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanize }} files from the bank could not be read and need manual review'
          description: >-
            The connector moved a bank file into its `refused` folder (`bank_file_refused`). None of it was booked, so
            orders paid in it are not released.

            Action: `holdfast bank files list` gives the reason. Request a truncated file again. For an unknown account
            or code, fix the profile, restart the connector and run `holdfast bank files retry FILE`. If the file is not
            needed, run `holdfast bank files dismiss FILE` (runbook: A bank file was refused).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-bank-file-was-refused'

      - alert: HoldfastBankStatementBreaks
        expr: sum(max by (what) (holdfast_bank_statement_breaks{installation=""})) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Bank statements have {{ $value | humanize }} continuity breaks'
          description: >-
            A statement is missing, overlaps another or does not add up (`bank_statement_break`), so the ledger may lack
            payments. With `bank.by_hand`, days after the last statement do not count.

            Action: Today, explicitly request the days that `holdfast reconcile` names. The bank's client does not offer
            a completed download twice.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#statements-are-not-continuous'

      - alert: HoldfastBankFilesUnanswered
        expr: max(holdfast_bank_files_unanswered{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The bank has sent no status for {{ $value | humanize }} payment files for a day'
          description: >-
            No status report or statement mentions a payment file after a day or, with `bank.by_hand`, two business days
            after its execution day.

            Action: Run `holdfast bank files show ID`. If the file still waits in `out`, repair the bank's client.
            Otherwise find out where it is (runbook: The outcome of an upload is unknown). Never copy its payments into
            another file, which could pay them twice.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-bank-does-not-answer-a-payment-file'

      - alert: HoldfastProviderFetchFailing
        expr: max by (provider) (holdfast_provider_fetch_age_seconds{installation=""}) > 6 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The reports of {{ $labels.provider }} have not been fetched in full for six hours'
          description: >-
            `holdfast provider fetch` has failed or not run for six hours.

            Action: Check its timer, and run its command to see the cause. Meanwhile export the reports by hand. If you
            have stopped fetching for good, delete `.fetched/NAME.json` in the incoming folder.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#reports-are-not-fetched'

      - alert: HoldfastBankFileOutcomeUnknown
        expr: max(holdfast_bank_files_unknown{installation=""}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'It is unknown whether the bank has {{ $value | humanize }} payment files'
          description: >-
            The bank may or may not have a payment file (`payment_file_outcome_unknown`), so the connector does not
            upload it again.

            Action: Read the cause in `holdfast bank files show ID`. Stop the bank's client and delete every queued
            copy. Then ask the bank by the file's id, amount and day, and record the answer with `holdfast bank files
            resolve`. Resending or cancelling a file that the bank has can pay twice (runbook: The outcome of an upload
            is unknown).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-outcome-of-an-upload-is-unknown'

      - alert: HoldfastBankFileStopped
        expr: max(holdfast_bank_files_stopped{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A stop keeps {{ $value | humanize }} payment files from being uploaded'
          description: >-
            A payout block, such as a pause or a freeze, caught a payment between its file's creation and upload. The
            file is uploaded if the block ends.

            Action: `holdfast bank files list` names the file, and `holdfast payouts list` the block. To send the other
            payments in a new file, run `holdfast bank files discard`. If the sent-file archive was restored from a
            backup, first ask the bank whether it has the file.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-stop-holds-a-payment-file'

      - alert: HoldfastBankPaymentsHeld
        expr: max(holdfast_bank_payments_held{installation=""}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The bank holds {{ $value | humanize }} payments and may need a decision'
          description: >-
            The bank has neither accepted nor rejected some payments (`bank_holds_payments`), usually after Verification
            of Payee.

            Action: `holdfast bank files show ID` lists them. Release or cancel them at the bank. After a cancellation,
            request the status report (`pain.002` with `RJCT` or `CANC`). If none comes, get written confirmation and
            run `holdfast bank files cancel` with `--payment`.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-bank-holds-payments'

      - alert: HoldfastBankRejectionUnmatched
        expr: max(holdfast_bank_rejections_unmatched{installation=""}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The bank rejected {{ $value | humanize }} files without naming them'
          description: >-
            The bank rejected a payment file without giving a known id (`bank_rejection_unmatched`). It is probably the
            last one marked `written`.

            Action: `holdfast bank files list` shows the code, and the report in `done` the bank's text. Confirm the
            file with the bank, and resend or cancel it (runbook: The outcome of an upload is unknown).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-bank-rejected-a-file-without-naming-it'

      - alert: HoldfastBankPgpKeyExpires
        expr: min by (fingerprint) (holdfast_bank_pgp_key_remaining_seconds{installation=""}) < 30 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The PGP key {{ $labels.fingerprint }} expires within 30 days, or has expired'
          description: >-
            Your or the bank's PGP key expires within 30 days (`pgp_key_expires`).

            Action: Extend or replace your key and send the bank its public half, or get the bank's new key. Update the
            key file and the profile's fingerprints, restart the connector, and retry each refused file.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-pgp-key-expires'

      - alert: HoldfastBankHolidaysRunOut
        expr: min by (bank) (holdfast_bank_holidays_remaining_seconds{installation=""}) < 30 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The holidays in the profile of {{ $labels.bank }} end within 30 days, or have ended'
          description: >-
            The profile's `bank.holidays` end within 30 days.

            Action: Add next year's holidays, and restart the connector.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-banks-holidays-run-out'

      - alert: HoldfastBankRoundFails
        expr: max by (what) (holdfast_bank_round_fails{installation=""}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The bank connector task {{ $labels.what }} has been failing for 10 minutes'
          description: >-
            The connector's task in the label `what` keeps failing (`bank_pass_failed`, `failure_cause_changed`). While
            `copy_command` fails, no payment leaves.

            Action: Fix the cause that `holdfast doctor` shows. After a refused SFTP login, restart the connector, or it
            may wait for hours. If the cause is another connector or missing payment files, read
            docs/operate/connector.md first.
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#the-connector-is-failing'
