# Alerts on WAL archiving and backups. See docs/runbook.md for what to do about each.
groups:
  - name: holdfast-backups
    rules:

      # A command that hangs counts no failure. An idle database archives nothing, but has nothing waiting.
      - alert: HoldfastWalArchivingFails
        expr: |-
          max(holdfast_wal_archiving_fails{installation=""}) > 0
          or (max(holdfast_wal_unarchived_bytes{installation=""}) > 0
            and max(holdfast_wal_archive_age_seconds{installation=""}) > 600)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: 'PostgreSQL does not archive its WAL: new bookings are in no backup'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#wal-archiving-fails'

      # PostgreSQL keeps a segment until it is archived, and stops when its disk is full.
      - alert: HoldfastWalFillsDisk
        expr: max(holdfast_wal_unarchived_bytes{installation=""}) > 2 * 1024 ^ 3
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize1024 }}B of unarchived WAL is filling the database disk'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#unarchived-wal-fills-the-disk'

      # Only an expected backup has a maximum, and one that was never made has no age. The hour lets the jobs
      # run after a set-up or a restore.
      - alert: HoldfastBackupOverdue
        expr: |-
          max by (what) (holdfast_backup_max_age_seconds{installation=""})
          unless (min by (what) (holdfast_backup_age_seconds{installation=""})
            <= max by (what) (holdfast_backup_max_age_seconds{installation=""}))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.what }} backup is overdue, or was never made'
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-backup-is-overdue'
