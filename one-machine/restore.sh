# holdfast-machine restore: brings an installation back on an empty machine, with releases and payouts paused.
# shellcheck shell=bash disable=SC2154

# shellcheck source=one-machine/servers.sh
. "$script_dir/servers.sh"
# shellcheck source=one-machine/alerts.sh
. "$script_dir/alerts.sh"
# shellcheck source=one-machine/rehearse.sh
. "$script_dir/rehearse.sh"
# shellcheck source=one-machine/storage-watch.sh
. "$script_dir/storage-watch.sh"
# shellcheck source=one-machine/base-backup.sh
. "$script_dir/base-backup.sh"

secrets_tar=$progress_dir/secrets.tar
replay_seconds=86400
# PostgreSQL asks for a log file again every five seconds.
retry_seconds=30
loss_reason="the machine was lost"

main() {
    require_no_arguments "$@"
    if is_done finished; then
        echo "This machine is already restored, so nothing was changed. Skip what you have done of this list."
        print_remaining_work
        return
    fi
    is_done checks || require_suitable_machine
    is_done restored || refuse_started_holdfast
    if is_done take-over; then
        require_unbroken_ownership
        require_own_storage
    else
        require_backup
        is_done release || require_python_for_backup
        owns_storage || require_quiet_storage
        describe_storage
        mark_done checks
    fi
    is_done secrets || ask_backup_key

    # Holdfast may have paid since it was started, so nothing that replaces data is reachable afterwards.
    if ! is_done restored; then
        restore_files
        restore_servers
        mark_done restored
    fi
    show "Starting Holdfast"
    start_servers
    start_holdfast
    # The recovery need not wait for a failing receiver or heartbeat service.
    at_exit print_remaining_work
    rm -f "$secrets_tar"
    step backup "Making a new backup" start_backup
    if [ -e "$settings_file" ]; then
        step alerts "Setting up the alerts" restore_alerts
    fi
    step updates "Switching on Debian's security updates" enable_security_updates
    mark_done finished
    warn_of_unsynchronized_clock
}

restore_files() {
    step packages "Installing Debian's packages" install_servers
    step secrets "Decrypting the newest secrets" decrypt_secrets
    step files "Restoring the secrets and the servers' settings" unpack_secrets
    venv=$(installed_venv)
    if is_done release && [ -e "$commit_file" ] && [ "$(cat "$commit_file")" != "$(recall commit)" ]; then
        # The operator has chosen another commit, such as one that repairs a migration.
        rm -f "$progress_dir"/{units,broker,release}.done
    fi
    # Before the take-over, because it fails without the backup's commit or a Python for it.
    step release "Installing the release that made the backup" install_backup_release
    step take-over "Taking over the storage" take_over_storage
    step kept "Restoring the connector's files" restore_bank_files
    delete_copy_marker
}

restore_servers() {
    step replay "Restoring the database" restore_database
    step promote "Ending the database's recovery" promote_database
    show "Starting the servers"
    start_servers
    step broker "Rebuilding the broker" rebuild_broker
    step operators "Restoring the operators' accounts" restore_operators
    step units "Installing the systemd units" restore_units
    step declare "Declaring the loss, and pausing releases and payouts" declare_loss
}

refuse_started_holdfast() {
    local processes
    processes=$(systemctl list-units --state=active,activating --plain --no-legend 'holdfast-*@*.service')
    # The connector makes that folder when it starts, and the storage has no copy of it.
    if [ -n "$processes" ] || systemctl --quiet is-enabled holdfast.target 2>/dev/null ||
        compgen -G '/var/lib/holdfast-kept/*/.local' >/dev/null; then
        refuse_to_replace "Holdfast has been started on this machine"
    fi
}

# --- The storage ---

# The old machine may have taken the storage back and paid, and the restored `kept` would lack those payments.
require_unbroken_ownership() {
    require_storage
    [ "$(read_storage_owner)" = "$(recall owner)" ] ||
        fail "the storage has had another owner since this restore took it over, so the files here may lack payments." \
            "Shut out the old machine, and begin again on an empty one."
}

require_backup() {
    require_storage
    if [ ! -d "$storage/secrets" ] || [ -z "$(newest_secrets)" ] || [ ! -e "$storage/database/backup/holdfast/backup.info" ]; then
        fail "$storage has no backup of Holdfast. Mount the old machine's storage there."
    fi
    [ -w "$storage" ] || fail "root cannot write to $storage, which becomes this machine's backup. Mount it writable."
    require_system_of_backup
}

# The backup's commit is encrypted, so this goes by its release. `install_backup_release` checks the commit itself.
require_python_for_backup() {
    local commit
    commit=$(commit_of_backup_release)
    in_clone cat-file -e "$commit^{commit}" 2>/dev/null || commit=HEAD
    require_python "$commit"
}

# Prints nothing for an unknown release.
commit_of_backup_release() { commit_of "$(limited 60 sed 's/^holdfast //' "$storage/release" 2>/dev/null)"; }

# An old last write shows a storage that was rolled back, or the wrong one.
describe_storage() {
    local last_write
    last_write=$(list_storage_files | tail -1)
    last_write=${last_write%%.*}
    cat <<END
The storage's owner: $(read_storage_owner)
Its last write:      $(date -u -d "@$last_write" +%FT%TZ), $((($(date +%s) - last_write) / 60)) minutes ago

END
}

take_over_storage() {
    # A reboot has started the empty cluster.
    systemctl stop "$cluster_unit"
    require_room_for_database
    limited 3600 "$backup_script" take-over
    remember owner "$(cat /var/lib/holdfast-backup/owner)"
    if [ "$(basename "$(newest_secrets)")" != "$(basename "$(recall archive)")" ]; then
        rm "$progress_dir"/{secrets,files,release}.done
        fail "the storage has got other secrets since they were decrypted, so the old machine may still run. Shut it down."
    fi
}

require_room_for_database() {
    local size_mib
    size_mib=$(limited 600 pgbackrest --stanza=holdfast --output=json info | python3 -c '
import json, sys
backups = json.load(sys.stdin)[0]["backup"]
print(backups[-1]["info"]["size"] // 2**20 if backups else "")')
    [ -n "$size_mib" ] || fail "pgBackRest finds no backup of the database in $storage/database. See \`pgbackrest info\`."
    require_disk $((size_mib + min_disk_mib))
}

# --- Files and programs ---

decrypt_secrets() {
    local archive
    archive=$(newest_secrets)
    install -m 600 /dev/null "$secrets_tar"
    limited 600 age --decrypt --identity <(echo "$backup_key") "$archive" > "$secrets_tar" ||
        fail "the backup key does not open $archive. Use the newest key of this installation."
    remember archive "$archive"
}

unpack_secrets() {
    local old_storage
    # A reboot has started them with the packages' settings.
    systemctl stop "$cluster_unit" rabbitmq-server epmd.socket epmd
    old_storage=$(tar --extract --to-stdout --file "$secrets_tar" etc/systemd/system/holdfast-backup.service |
        sed -n 's/^RequiresMountsFor=//p')
    if [ "$old_storage" != "$storage" ]; then
        limited 60 mountpoint -q "$old_storage" || fail "the old machine had its storage at $old_storage. Mount it there too."
        storage=$old_storage
    fi
    tar --extract --file "$secrets_tar" --directory /
    systemctl daemon-reload
}

install_backup_release() {
    local commit
    if [ -e "$commit_file" ]; then
        commit=$(cat "$commit_file")
    else
        # The backup of a machine that was set up by hand names only a release.
        commit=$(commit_of_backup_release)
        [ -n "$commit" ] ||
            fail "$script_dir/releases.txt names no commit for $(cat "$storage/release"). Check out the newest release in $source_dir."
    fi
    commit=$(in_clone rev-parse --verify --quiet "$commit^{commit}") ||
        fail "$source_dir lacks the commit that made the backup. Fetch the whole history of the repository that the old machine used." \
            "If that commit is gone, write a newer one into $commit_file."
    echo "commit $commit"
    install_release "$commit" "$venv"
    # The operator may have written a short name there.
    [ ! -e "$commit_file" ] || record_commit "$commit"
    remember commit "$commit"
}

restore_bank_files() {
    local folders kept_dir done_dir
    folders=$(list_bank_folders kept 'done')
    kept_dir=${folders%$'\n'*}
    done_dir=${folders#*$'\n'}
    create_bank_folders
    limited 86400 rsync --archive --mkpath --fsync --delete "$storage/kept/" "$kept_dir/"
    limited 86400 rsync --archive --mkpath --fsync "$storage/done/" "$done_dir/"
    # A backup without this key has only plain files.
    if [ -e "$config_dir/backup-files.key" ]; then
        limited 86400 "$backup_script" decrypt "$kept_dir"
        limited 86400 "$backup_script" decrypt "$done_dir"
    fi
    create_bank_folders
}

# The backup's release may be 0.13 or older, which takes this file as proof that `kept` has every payment file.
# Each run deletes it until Holdfast starts: a copy that the old machine had begun may end after the take-over.
delete_copy_marker() {
    local folder kept_dir
    kept_dir=$(list_bank_folders kept)
    for folder in "$storage/kept" "$kept_dir"; do
        rm -f "$folder/restored-from-copy"
        sync "$folder"
    done
}

# --- The database ---

# Replays the archive as a standby, which writes nothing. So this can be repeated until the time is recorded.
restore_database() {
    local restored_to
    systemctl stop "$cluster_unit"
    # Without this file pgBackRest takes the folder of an interrupted restore for a stranger's.
    [ -e "$cluster_dir/PG_VERSION" ] || find "$cluster_dir" -mindepth 1 -delete
    restore_base_backup
    create_locales
    start_database
    wait_for_database "PostgreSQL has replayed the archive" \
        "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval')"
    require_whole_archive
    restored_to=$(sql postgres -c "
        SELECT to_char(coalesce(pg_last_xact_replay_timestamp(), checkpoint_time) AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"')
        FROM pg_control_checkpoint()")
    remember restored_to "$restored_to"
    echo "restored to $restored_to"
}

# PostgreSQL takes a log file that it cannot read for the end of the archive, and would drop all later bookings.
require_whole_archive() {
    local newest_file newest_number answer deadline=$((SECONDS + retry_seconds))
    newest_file=$(limited 600 pgbackrest --stanza=holdfast --output=json info |
        python3 -c 'import json, sys; print(json.load(sys.stdin)[0]["archive"][-1]["max"])')
    newest_number=$(log_file_number "$newest_file")
    until [ "$(read_replayed_file_number)" -ge "$newest_number" ]; do
        if [ $SECONDS -ge $deadline ]; then
            tail -n 15 "$cluster_log" >&2
            echo "The replay ends at $(sql postgres -c 'SELECT pg_last_xact_replay_timestamp()'), but the archive goes on to $newest_file."
            echo "A log file is missing or unreadable. If you can repair the storage, stop here and run restore again."
            ask answer 'Otherwise type "lose them", which drops all later bookings for good: '
            [ "$answer" = "lose them" ] || fail "the archive is not replayed to its end. Repair the storage."
            return
        fi
        sleep 1
    done
}

# The file of the last replayed byte; each has 16 MiB. After a whole file, the position is the next one's start.
read_replayed_file_number() { sql postgres -c "SELECT div(pg_last_wal_replay_lsn() - '0/1', 16777216)"; }

promote_database() {
    require_unbroken_ownership
    start_database
    wait_for_database "PostgreSQL accepts connections" "SELECT true"
    sql postgres -c "SELECT pg_promote(wait => false) WHERE pg_is_in_recovery()" >/dev/null
    wait_for_database "PostgreSQL accepts writes" "SELECT NOT pg_is_in_recovery()"
    # PostgreSQL spreads its own checkpoint over minutes. Until one ends, pg_control names the old timeline, and
    # pgBackRest refuses to make a backup.
    sql postgres -c CHECKPOINT
}

# A long recovery outlasts the unit's patience, so `wait_for_database` decides.
start_database() { limited 600 systemctl start "$cluster_unit" || true; }

# wait_for_database WHAT CONDITION: ends early, with the server's log, if the server stops.
wait_for_database() {
    local deadline=$((SECONDS + replay_seconds))
    until [ "$(sql postgres -c "$2" 2>/dev/null)" = t ]; do
        if ! pg_ctlcluster "$postgres_version" main status &>/dev/null || [ $SECONDS -ge $deadline ]; then
            tail -n 15 "$cluster_log" >&2 || true
            fail "waited in vain until $1. The end of its log is above."
        fi
        sleep 1
    done
}

# PostgreSQL needs the locales of its settings to start, and those in pg_database (file 1262) to connect.
create_locales() {
    local pattern='[a-z]{2,3}_[A-Z]{2}(\.[A-Za-z0-9-]+)?(@[a-z]+)?' names name supported
    names=$({
        grep -rhsE '^\s*lc_' "$cluster_config_dir" "$cluster_dir/postgresql.auto.conf" | sed 's/#.*//'
        tr -c '[:print:]' '\n' < "$cluster_dir/global/1262"
    } | grep -oE "$pattern" | sort -u) || true
    for name in $names; do
        supported=$(awk -v name="${name/.utf8/.UTF-8}" \
            '$1 == name || $1 "." $2 == name { print; exit }' /usr/share/i18n/SUPPORTED)
        [ -n "$supported" ] || continue
        echo "creating the locale $name"
        grep -qxF "$supported" /etc/locale.gen || echo "$supported" >> /etc/locale.gen
        limited 600 locale-gen --keep-existing >/dev/null
    done
}

# --- Holdfast ---

# `init` gives the empty broker its users with their old passwords, and completes an interrupted migration.
rebuild_broker() {
    add_broker_administrator
    as_administrator init --out "$config_dir" --json >/dev/null
    limited 300 systemctl restart caddy
}

# Prints the logins that can be Linux accounts. Other operators use a password.
list_operators() {
    sql holdfast -c "
        SELECT login FROM operators WHERE removed_at IS NULL AND login ~ '^[a-z][a-z0-9._-]{0,31}$' ORDER BY operator_id"
}

restore_operators() {
    local operators operator keys
    operators=$(list_operators)
    for operator in $operators; do
        add_operator_account "$operator"
        keys=$config_dir/operator-keys/$operator
        [ -s "$keys" ] || continue
        # shellcheck disable=SC2016 # The operator's shell expands it.
        runuser -u "$operator" -- sh -c 'umask 077 && mkdir -p "$HOME/.ssh" && cat > "$HOME/.ssh/authorized_keys"' < "$keys"
    done
}

# During an upgrade or a rollback, the archive's units and scripts name other environments than the installed one.
restore_units() {
    record_commit "$(recall commit)"
    write_shell_profile
    install_units
    enable_units
    install -m 755 "$deploy_dir/backup/holdfast-backup" "$backup_script"
}

declare_loss() {
    local restored_to since
    restored_to=$(recall restored_to)
    # The lost broker may have held older messages.
    since=$(date -u -d "$restored_to - 1 day" +%FT%TZ)
    remember since "$since"
    # Releases would overtake lost disputes and refunds. Up to 0.13.0 declaring pauses none, and a later pause
    # spares the holds that are already due.
    pause releases
    as_owner recover declare --since "$restored_to" --why "$loss_reason"
    pause payouts
    # As `recover republish-statements`, which the backup's release lacks up to 0.13.
    sql holdfast --single-transaction \
        -c "UPDATE connector.lines SET told_at = NULL WHERE told_at > '$since'" \
        -c "UPDATE connector.statements SET told_at = NULL WHERE told_at > '$since'" \
        -c "UPDATE connector.settlement_parts SET published_at = NULL WHERE published_at > '$since'"
}

# Only an operator's login may pause, so the reason says who really did.
pause() {
    local operators
    mapfile -t operators < <(list_operators)
    [ ${#operators[@]} != 0 ] || fail "cannot pause $1: no operator has a login that could be a Linux account. Add one."
    HOLDFAST_DATABASE_URL='postgresql:///holdfast?host=/run/postgresql' \
        limited 600 runuser -u "${operators[0]}" -- "$venv/bin/holdfast" "$1" pause --why "holdfast-machine restore: $loss_reason"
}

restore_alerts() {
    read_settings
    require_alert_settings
    chmod 600 "$settings_file"
    write_heartbeat_url
    start_alerts
}

# Up to 0.13, `bank files confirm` takes only the whole list.
takes_count_and_total() { grep -rqs --include='*.py' none_in_transit "$(installed_venv)"/lib/*/site-packages/holdfast; }

# print_bank_work SINCE OPERATOR
print_bank_work() {
    local restored_to
    local shut_out="Have the bank revoke the old machine's access, and destroy that machine."
    local statements="Set up the bank's client, and have it fetch all statements and status reports since $1."
    if grep -Eqs '^\s*by_hand\s*=\s*true' "$profile"; then
        shut_out="Have operators delete their downloaded payment files, and all unsigned orders at the bank."
        # A lost export can have days from long before SINCE.
        statements="Have operators export all days after Holdfast's last statement, up to yesterday, and add them in the console."
    fi
    restored_to=$(recall restored_to)
    cat <<END
- Payments are in doubt, and no statement is read, until operators confirm which payment files the bank has.
  $shut_out
  Then look at the bank for all files that it has received since ${restored_to%T*} 00:00 UTC.
END
    if takes_count_and_total; then
        cat <<END
  Enter their number and their total in the console, or with:
    holdfast bank files confirm --none-in-transit --count COUNT --total 'TOTAL' --evidence "the bank's list"  # $2
END
    else
        cat <<END
  The backup's release needs all of them in a CSV file, as in docs/operate/recover.md#if-the-figures-differ:
    holdfast bank files confirm --list received.csv --evidence "the bank's list"  # $2
END
    fi
    echo "- $statements"
}

print_remaining_work() {
    local operators shops shop since
    mapfile -t operators < <(list_operators)
    shops=$(sql holdfast -c "SELECT shop_id FROM shops ORDER BY shop_id")
    since=$(recall since)
    cat <<END

The database is restored to $(recall restored_to). The restore has paused releases and payouts.
What remains is explained in docs/operate/restore.md#4-repeat-what-was-lost:

END
    print_bank_work "$since" "${operators[0]}"
    cat <<END
- Send each shop its events again, and have it resend its own since that time:
END
    for shop in $shops; do
        echo "    holdfast events replay --shop $shop --since $since  # ${operators[0]}"
    done
    cat <<END
- Have operators repeat their lost actions, first revocations and pauses. Then resume releases:
    holdfast releases resume --why "shops have resent their events"  # ${operators[0]}
- Repeat sellers' requests, and import each payout that the report lists:
    set -a; . $config_dir/settings.env; . $config_dir/set-up.env; set +a; PATH=\$PATH:$venv/bin
    holdfast recover report
- Once the statements cover the old machine's last day, and both operators agree, end the loss and resume payouts:
    holdfast recover resume --operator ${operators[0]} --second-operator ${operators[1]:-NAME} --why "all transfers are known"
    holdfast audit --full
    holdfast payouts resume --why "all transfers are known"  # ${operators[0]}, if the audit passes
- Repeat lost erasures, and run holdfast doctor.
END
    if [ ! -e "$settings_file" ]; then
        echo "- This installation has no alerts. To get them, see \"One machine\" in docs/operate/upgrade.md."
    fi
    echo
    echo "A command that is marked with an operator's name is typed in that operator's own login: nobody may type both sides of an approval."
    echo "A command that needs approval prints the one with which another operator approves it."
}
