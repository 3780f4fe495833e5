# Patroni settings for Holdfast's database: three members, of which one is a synchronous standby.
#
# Give Patroni a folder that holds this file and a second one with the member's own settings: scope, name,
# restapi, etcd3, and postgresql's addresses, data_dir, authentication and pg_hba. Patroni merges them in
# alphabetical order. `make test-cluster` runs this file that way, with the watchdog off.
#
# Patroni reads `bootstrap` only when it creates a cluster. For an existing one, enter the values under `dcs`
# with `patronictl edit-config`.

bootstrap:
  dcs:
    # A commit returns only once a standby has it on disk, and only that standby is promoted automatically.
    # Otherwise a failover loses orders and payouts that shops and the bank have already seen.
    synchronous_mode: true
    # Without any standby, commits wait. Otherwise Patroni would let the primary continue with the only copy.
    # Messages wait in RabbitMQ meanwhile. The third member takes over when the synchronous standby fails.
    synchronous_mode_strict: true
    # Never promote a member that has missed an earlier failover.
    check_timeline: true
    # The synchronous standby has every confirmed commit, however much unconfirmed WAL it lacks. With the
    # default of 1 MiB, one large batch in progress could prevent the failover. Unsafe without synchronous_mode.
    maximum_lag_on_failover: 1073741824

    # A dead primary is replaced after `ttl` seconds. Keep loop_wait + 2 * retry_timeout <= ttl. If the primary
    # cannot reach etcd for `retry_timeout` seconds, it stops accepting writes.
    ttl: 20
    loop_wait: 2
    retry_timeout: 8

    postgresql:
      # A former primary discards the commits that no standby confirmed, and rejoins without a full copy.
      use_pg_rewind: true
      parameters:
        fsync: "on"
        full_page_writes: "on"
        synchronous_commit: "on"
        # Each process opens up to 6 connections. This covers the Kubernetes manifests at their largest scale,
        # during a rolling update, with some left for operators.
        max_connections: 400
        # A dead standby must not fill the primary's disk. One that falls further behind needs
        # `patronictl reinit`.
        max_slot_wal_keep_size: 16GB

  initdb:
    - encoding: UTF8
    # Report a damaged page instead of reading wrong amounts from it.
    - data-checksums

# If Patroni hangs or is killed, the watchdog resets the machine before another member is promoted. Otherwise
# workers would stay connected to the old primary, where their commits wait. A member without a usable
# /dev/watchdog never becomes the primary.
watchdog:
  mode: required
