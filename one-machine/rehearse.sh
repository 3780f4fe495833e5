# `holdfast-machine rehearse`: checks that the backup key opens the secrets, and that the database restores.
# The restore runs in a systemd unit, which drops the scratch cluster even if this script or the unit is killed.
# shellcheck shell=bash disable=SC2154

install_rehearsal_units() {
    local program unit
    program=$(sed "s/=POSTGRES_VERSION$/=$postgres_version/" "$script_dir/rehearsal/holdfast-rehearsal")
    write_file /usr/local/sbin/holdfast-rehearsal 755 <<< "$program"
    for unit in "$script_dir"/rehearsal/*.{service,timer}; do
        write_file "/etc/systemd/system/${unit##*/}" 644 < "$unit"
    done
    systemctl daemon-reload
    systemctl enable --quiet --now holdfast-rehearsal-watch.timer
}

# Safe to repeat.
set_up_monthly_rehearsal() {
    install_rehearsal_units
    systemctl enable --quiet --now holdfast-rehearsal.timer
}

compare_secrets() {
    local archive
    # The first command may only join a run that began before the last change.
    limited 3600 systemctl start holdfast-backup-files 2> /dev/null || true
    if ! limited 3600 systemctl start holdfast-backup-files; then
        [ "$(systemctl show --property=ExecMainStatus --value holdfast-backup-files)" = 75 ] ||
            fail "the backup of the files has failed. See: journalctl -u holdfast-backup-files"
        echo "The backup is in order, but the heartbeat service does not answer. Going on."
    fi
    archive=$(newest_secrets)
    age --decrypt -i <(echo "$backup_key") "$archive" > /dev/null ||
        fail "that key does not open $archive. Try the other stored copy. If no key does, nothing can be restored:" \
            "see \"The backup key is lost\" in docs/runbook.md."
    age --decrypt -i <(echo "$backup_key") "$archive" | tar --compare --directory / ||
        fail "$archive differs from the machine's files. Run rehearse again if one has just changed."
}

run_rehearsal_unit() {
    local since=$EPOCHSECONDS status=0
    echo "To follow it: journalctl -fu holdfast-rehearsal"
    # The unit has its own time limit. A second run joins it, so this one's client must not keep the lock.
    systemctl start holdfast-rehearsal.service 9>&- || status=$?
    journalctl --sync
    journalctl --identifier=holdfast-rehearsal --since="@$since" --output=cat --no-pager --quiet
    [ $status = 0 ] || fail "the rehearsal has failed. Production is unchanged."
}

main() {
    require_no_arguments "$@"
    require_installation
    require_own_storage
    ask_backup_key
    install_rehearsal_units
    show "Open the newest secrets with the backup key, and compare them"
    compare_secrets
    show "Restore the database into a scratch cluster, and audit it"
    run_rehearsal_unit
    echo "The rehearsal has passed."
}
