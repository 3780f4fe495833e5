# Keeps `holdfast-machine restore` from taking the storage of a machine that still runs.
# shellcheck shell=bash disable=SC2154

# The relay writes to the database every second, so `archive_timeout` adds a log file to the storage every 60 seconds.
watch_seconds=90

# Compares two listings, and no clocks: those of the storage and of the two machines may differ.
require_quiet_storage() {
    local before after answer
    echo "Watching the storage for $watch_seconds seconds, to see whether a machine still writes to it."
    before=$(list_storage_files)
    sleep $watch_seconds
    after=$(list_storage_files)
    [ "$before" != "$after" ] || return 0
    cat <<END

The storage has changed, so a machine still uses it. Its owner is $(read_storage_owner).
If you go on, that machine stops paying and backing up, and cannot have the storage back.
To try the backup, stop here, and run \`holdfast-machine rehearse\` on that machine.

END
    ask answer 'If it is stolen, or you cannot shut it down, type "shut it out": '
    [ "$answer" = "shut it out" ] ||
        fail "the storage is in use, and was not changed. To replace its machine, shut that down, and run restore again."
    echo
}

# Prints each file's time of writing, size and name, the newest last. Another restore may have written `owner`.
list_storage_files() {
    # NFS may answer from a listing that is a minute old, until it is made to look at the folder again.
    # This fails if a running machine deletes one meanwhile.
    limited 1800 find "$storage" -type d -exec stat --cached=never {} + &>/dev/null || true
    limited 1800 find "$storage" -ignore_readdir_race -type f ! -path "$storage/owner" ! -name '.partial-*' \
        -printf '%T@ %s %P\n' | sort -n
}
