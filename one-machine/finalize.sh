# holdfast-machine finalize: steps 4 and 5 of docs/operate/upgrade.md. Each is safe to repeat, so it records no progress.
# shellcheck shell=bash disable=SC2154

# shellcheck source=one-machine/upgrade.sh
. "$script_dir/upgrade.sh"

main() {
    require_no_arguments "$@"
    require_running_installation
    ! is_unfinished upgrade || fail "upgrade has not finished on this machine. Run it again first."
    ! is_rolled_back || fail "the upgrade was rolled back, so the old release runs. Run upgrade again first."
    refuse_old_processes

    show "Finalizing the database"
    as_owner migrate --finalize
    rm -rf "$previous_dir/systemd"
    # A database that is restored to an earlier time would have to be finalized again.
    show "Backing up the database and the files"
    back_up
    check_installation
    echo "The upgrade is final. Rehearse the restore now: $script rehearse"
    echo "Holdfast needs no environment in /opt/holdfast but $venv. You may delete the others."
}

# `migrate --finalize` sees only processes that are connected, and cannot tell two commits of one release apart.
refuse_old_processes() {
    local old_processes
    old_processes=$(pgrep --full --list-full '^/opt/holdfast/[^/ ]+/bin/' | grep -vF " $venv/bin/" || true)
    [ -z "$old_processes" ] ||
        fail "an older release still runs. Restart these or wait until they end, and run finalize again:"$'\n'"$old_processes"
}
