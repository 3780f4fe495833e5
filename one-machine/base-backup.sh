# Restores the database's files for `holdfast-machine restore`, from an older backup if the newest is damaged.
# shellcheck shell=bash disable=SC2154

# Deletes no backup, since the fault may be this machine's. Each run begins with the newest, which may be repaired.
restore_base_backup() {
    local backups backup first_log last_log damaged_log
    backups=$(list_backups)
    backup=${backups%% *}
    while true; do
        echo "backup $backup"
        if limited "$replay_seconds" runuser -u postgres -- pgbackrest --stanza=holdfast restore --delta --type=standby --set="$backup"; then
            read -r _ first_log last_log <<< "$(grep "^$backup " <<< "$backups")"
            damaged_log=$(find_damaged_log "$first_log" "$last_log")
            [ -n "$damaged_log" ] || return 0
            cat <<END

The log file $damaged_log in $storage/database/archive is missing or damaged, and the backup $backup
cannot start without it. An older backup can be replayed only up to that file, so all later bookings would be lost.
If you can repair the file, stop here and run restore again.
END
        else
            cat <<END

The backup $backup in $storage/database/backup cannot be restored. It is damaged, unless
pgBackRest's error above is about this machine's disk or the mount: then stop here, fix that, and run restore again.
An older backup loses nothing, because the log is replayed from there to its end.
END
        fi
        ask_for_older_backup "$backups" "$backup"
    done
}

# Prints each backup's name, and the first and the last log file that were written while it was made; the newest first.
list_backups() {
    limited 600 pgbackrest --stanza=holdfast --output=json info | python3 -c '
import json, sys
for backup in reversed(json.load(sys.stdin)[0]["backup"]):
    print(backup["label"], backup["archive"]["start"], backup["archive"]["stop"])'
}

# ask_for_older_backup BACKUPS FAILED: sets `backup`.
ask_for_older_backup() {
    local older
    older=$(awk -v failed="$2" 'is_older { print $1 } $1 == failed { is_older = 1 }' <<< "$1")
    [ -n "$older" ] || fail "there is no older backup. See \"A damaged backup\" in docs/operate/restore.md."
    echo "These are older. A name with \"_\" also needs the full backup that it begins with."
    echo "$older"
    ask backup "Type one, such as ${older%%$'\n'*}, or nothing to stop: "
    grep -qxF -- "$backup" <<< "$older" ||
        fail "no older backup was chosen. See \"A damaged backup\" in docs/operate/restore.md."
}

# find_damaged_log FIRST LAST: prints the first one that the archive cannot supply. PostgreSQL would wait for it for
# ever, and accept no connection to say so.
find_damaged_log() {
    local number name
    for number in $(seq "$(log_file_number "$1")" "$(log_file_number "$2")"); do
        printf -v name '%s%08X%08X' "${1:0:8}" $((number / 256)) $((number % 256))
        if ! is_log_whole "$name"; then
            echo "$name"
            return
        fi
    done
}

# A name has eight hex digits each for the timeline, the 4 GiB of the log, and the 16 MiB within those.
log_file_number() { echo $((16#${1:8:8} * 256 + 16#${1:16:8})); }

# The archive names a file NAME-SHA1, but pgBackRest can return a damaged one without comparing the two.
is_log_whole() {
    local copy=$cluster_dir/pg_wal/holdfast-check checksum
    limited 600 runuser -u postgres -- pgbackrest --stanza=holdfast archive-get "$1" "$copy" >&2 || return
    checksum=$(sha1sum < "$copy")
    rm "$copy"
    compgen -G "$storage/database/archive/holdfast/*/${1:0:16}/$1-${checksum%% *}*" >/dev/null
}
