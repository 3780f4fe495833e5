# Each alert of this file: where it fires, and where it stays quiet.
rule_files:
  - ../../../../../holdfast/deploy/files/monitoring/alerts/backups.yaml
evaluation_interval: 1m
tests:

  - name: HoldfastWalArchivingFails fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_wal_archiving_fails'
        values: '0x4 1x20'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastWalArchivingFails
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'PostgreSQL does not archive its WAL: new bookings are in no backup'
              runbook_url: 'https://docs.example.com/runbook.html#wal-archiving-fails'

  - name: HoldfastWalArchivingFails fires if the command hangs
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_wal_archiving_fails'
        values: '0x30'
      - series: 'holdfast_wal_unarchived_bytes'
        values: '0+16777216x30'
      - series: 'holdfast_wal_archive_age_seconds'
        values: '0+60x30'
    alert_rule_test:
      - eval_time: 26m
        alertname: HoldfastWalArchivingFails
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'PostgreSQL does not archive its WAL: new bookings are in no backup'
              runbook_url: 'https://docs.example.com/runbook.html#wal-archiving-fails'

  - name: HoldfastWalArchivingFails stays quiet on an idle database
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_wal_archiving_fails'
        values: '0x30'
      - series: 'holdfast_wal_unarchived_bytes'
        values: '0x19 16777216 0x9'
      - series: 'holdfast_wal_archive_age_seconds'
        values: '86400+60x20 0+60x9'
    alert_rule_test:
      - eval_time: 19m
        alertname: HoldfastWalArchivingFails
        exp_alerts: []
      - eval_time: 20m
        alertname: HoldfastWalArchivingFails
        exp_alerts: []
      - eval_time: 30m
        alertname: HoldfastWalArchivingFails
        exp_alerts: []

  - name: HoldfastWalArchivingFails stays quiet after a short failure, and while the archiver catches up
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_wal_archiving_fails'
        values: '1x10 0x30'
      - series: 'holdfast_wal_unarchived_bytes'
        values: '167772160x41'
      - series: 'holdfast_wal_archive_age_seconds'
        values: '0+60x10 1x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastWalArchivingFails
        exp_alerts: []
      - eval_time: 16m
        alertname: HoldfastWalArchivingFails
        exp_alerts: []
      - eval_time: 40m
        alertname: HoldfastWalArchivingFails
        exp_alerts: []

  - name: HoldfastWalFillsDisk fires
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_wal_unarchived_bytes'
        values: '3221225472x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastWalFillsDisk
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: '3GiB of unarchived WAL is filling the database disk'
              runbook_url: 'https://docs.example.com/runbook.html#unarchived-wal-fills-the-disk'

  - name: HoldfastWalFillsDisk stays quiet after a burst
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_wal_unarchived_bytes'
        values: '3221225472x10 1073741824x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastWalFillsDisk
        exp_alerts: []
      - eval_time: 16m
        alertname: HoldfastWalFillsDisk
        exp_alerts: []
      - eval_time: 30m
        alertname: HoldfastWalFillsDisk
        exp_alerts: []

  - name: HoldfastBackupOverdue fires for the copy that has stopped
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_backup_max_age_seconds{what="database"}'
        values: '93600x70'
      - series: 'holdfast_backup_age_seconds{what="database"}'
        values: '0+60x70'
      - series: 'holdfast_backup_max_age_seconds{what="files"}'
        values: '7200x70'
      - series: 'holdfast_backup_age_seconds{what="files"}'
        values: '7000+60x70'
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning, what: files}
            exp_annotations:
              summary: 'The files backup is overdue, or was never made'
              runbook_url: 'https://docs.example.com/runbook.html#a-backup-is-overdue'

  - name: HoldfastBackupOverdue fires if the first was never made
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_backup_max_age_seconds{what="database"}'
        values: '93600x70'
    alert_rule_test:
      - eval_time: 60m
        alertname: HoldfastBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning, what: database}
            exp_annotations:
              summary: 'The database backup is overdue, or was never made'
              runbook_url: 'https://docs.example.com/runbook.html#a-backup-is-overdue'

  - name: HoldfastBackupOverdue stays quiet if the job runs soon after a restore
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_backup_max_age_seconds{what="database"}'
        values: '93600x70'
      - series: 'holdfast_backup_age_seconds{what="database"}'
        values: '200000+60x40 0+60x29'
    alert_rule_test:
      - eval_time: 40m
        alertname: HoldfastBackupOverdue
        exp_alerts: []
      - eval_time: 65m
        alertname: HoldfastBackupOverdue
        exp_alerts: []

  - name: HoldfastBackupOverdue stays quiet once none is expected
    interval: 1m
    external_labels: {holdfast_runbook: 'https://docs.example.com/runbook.html'}
    input_series:
      - series: 'holdfast_backup_max_age_seconds{what="database"}'
        values: '93600x30 stale'
      - series: 'holdfast_backup_age_seconds{what="database"}'
        values: '200000x30 stale'
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastBackupOverdue
        exp_alerts: []
