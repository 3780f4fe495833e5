# Alerts on WAL archiving and backups.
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
          description: >-
            `archive_command` has failed or hung for 15 minutes, or is empty. Losing the machine would lose everything
            since the last archived segment.

            Action: Fix the error in PostgreSQL's log, usually a full or unmounted backup volume. Archiving resumes
            within a minute. If the log says that this machine does not own the storage, a restored one has taken over:
            shut this one down. If it was rolled back, delete it and restore an empty one (docs/operate/restore.md).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#wal-archiving-fails'

      # PostgreSQL keeps a segment until it is archived, and stops when its disk is full.
      - alert: HoldfastWalFillsDisk
        expr: max(holdfast_wal_unarchived_bytes{installation=""}) > 2 * 1024 ^ 3
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize1024 }}B of unarchived WAL is filling the database disk'
          description: >-
            Over 2 GiB of WAL waits to be archived, and PostgreSQL stops when its disk is full. With `archive_timeout =
            60`, that grows by about 1 GiB an hour even without orders.

            Action: Fix archiving, or enlarge the disk. Never delete files from `pg_wal`: the database may not start
            again.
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
          description: >-
            The base backup (`database`) or the copy of the connector's folders and the secrets (`files`) has not
            succeeded within its limit.

            Action: Read the job's log, fix the cause, start it, and check its timer. On one machine, the units are
            `holdfast-backup` and `holdfast-backup-files`. If you back up in another way, remove the limit
            (docs/operate/monitoring.md#backups).
          runbook_url: '{{ $externalLabels.holdfast_runbook }}#a-backup-is-overdue'
