# holdfast-machine upgrade: steps 1 to 3 and 5 of docs/operate/upgrade.md, for the commit that the clone has checked out.
# It reads no setting, because a machine that was set up by hand has none.
# shellcheck shell=bash disable=SC2154

# shellcheck source=one-machine/alerts.sh
. "$script_dir/alerts.sh"
# shellcheck source=one-machine/api-check.sh
. "$script_dir/api-check.sh"
# shellcheck source=one-machine/rehearse.sh
. "$script_dir/rehearse.sh"

units_dir=/etc/systemd/system
previous_dir=/opt/holdfast/previous
# The only release whose processes may run beside this commit's.
previous_release=0.13.0
environment_mib=2048
ready_seconds=300
# The backup's units have time limits of their own, of up to 20 hours.
backup_seconds=86400

main() {
    require_no_arguments "$@"
    require_running_installation
    local commit
    commit=$(clone_commit)
    if runs_commit "$commit"; then
        at_exit print_way_back
        echo "This machine already runs commit $commit. For a newer one, first update $source_dir with git."
        start_api_check
    else
        upgrade_to "$commit"
    fi
    check_installation
    echo "$("$venv/bin/holdfast" --version) runs, from commit $commit. Open shells keep the old release, so log in again."
    has_alerts || echo "This script has set up no alerts here. To get them, see \"One machine\" in docs/operate/upgrade.md."
    warn_of_email_alone
}

upgrade_to() {
    local commit=$1 installed_version
    refuse_old_database
    refuse_older_commit "$commit"
    refuse_unpublished_commit "$commit"
    refuse_unknown_schema "$commit"
    require_python "$commit"
    require_disk $environment_mib /opt/holdfast
    installed_version=$(version_in "$venv")

    if ! is_done "commit-$commit"; then
        show "Backing up the database and the files"
        back_up
    fi
    # Many commits have one version number.
    venv=/opt/holdfast/venv-${commit:0:12}
    show "Installing commit $commit into $venv"
    build_environment "$commit"
    refuse_older_version "$installed_version"
    show "Checking that the new release accepts the settings and the bank's profile"
    try_deployment_files

    # An upgrade that follows an unfinished one keeps its way back.
    step previous "Keeping the running release's units in $previous_dir" keep_previous_release
    at_exit print_way_back
    # An upgrade to another commit may have been tried since.
    [ "$(cat "$commit_file" 2>/dev/null)" = "$commit" ] || rm -f "$progress_dir/commit-$commit.done"
    step "commit-$commit" "Putting the commit into the backup" archive_commit "$commit"

    # The rest looks at the machine and not at the progress, because a rollback may have come between two runs.
    show "Keeping addresses out of Caddy's log"
    filter_caddy_log
    show "Migrating"
    as_administrator init --out "$config_dir"
    update_shell_profile
    show "Backing up the secrets that the migration may have added"
    run_backup_job holdfast-backup-files
    show "Checking the broker's users"
    verify_broker_users
    show "Installing the new units"
    install_units
    start_api_check
    replace_processes
    show "Installing the new backup script, and backing up"
    install_backup_script
    if has_alerts; then
        show "Updating the alerts and the monthly rehearsal"
        reload_alerts
        restrict_alertmanager
        set_up_monthly_rehearsal
    fi
    show "Backing up the changed files"
    run_backup_job holdfast-backup-files
    sync --file-system /etc /opt
    forget_progress
}

# Adds the log options to a Caddyfile of 0.13 or earlier, which an administrator may have edited.
filter_caddy_log() {
    local edited
    if grep -q 'request>uri delete' "$caddyfile"; then return 0; fi
    edited=$(print_caddy_log_options | sed '/^\s*admin off$/r /dev/stdin' "$caddyfile")
    if [[ $edited != *'request>uri delete'* ]] ||
        ! caddy adapt --adapter caddyfile --config <(echo "$edited") >/dev/null; then
        print_caddy_log_options >&2
        fail "add the lines above to the global options in $caddyfile, restart Caddy, and run $verb again."
    fi
    write_file "$caddyfile" 644 <<< "$edited"
    limited 300 systemctl restart caddy
}

print_way_back() {
    [ -d $previous_dir/systemd ] || return 0
    echo "You can still roll back: see docs/operate/upgrade.md#roll-back."
    is_unfinished upgrade || echo "Once you trust the release, run: $script finalize"
}

# --- Refusals, which change nothing ---

require_running_installation() {
    require_systemd
    require_installation
    [ -e $units_dir/holdfast-backup.service ] ||
        fail "this machine has no backup, and $verb needs one. Switch it on: see docs/operate/backup.md."
    require_own_storage
    systemctl --quiet is-active holdfast.target ||
        fail "Holdfast is stopped, and $verb needs it running. Run \`systemctl start holdfast.target\`;" \
            "if no money may move, first have an operator pause payouts and releases."
}

# This commit's `init` would refuse it only after the backup names this commit, which could not restore it either.
refuse_old_database() {
    local oldest_code previous_commit
    oldest_code=$(sql holdfast -c "SELECT oldest_code FROM deployment")
    [[ $oldest_code < $(revision_of $previous_release) ]] || return 0
    previous_commit=$(commit_of $previous_release)
    fail "this machine's database was never finalized by release $previous_release, so nothing was changed." \
        "Run \`git -C $source_dir checkout $previous_commit\`, then upgrade and finalize; if that release already runs, only finalize." \
        "Then return to this commit, and run upgrade again. See docs/operate/upgrade.md#one-machine-before-0130."
}

# A restore installs the recorded commit, which must know every migration that the database has had.
refuse_older_commit() {
    [ -e "$commit_file" ] || return 0
    local installed_commit
    installed_commit=$(cat "$commit_file")
    if [ "$1" != "$installed_commit" ] && in_clone merge-base --is-ancestor "$1" "$installed_commit" 2>/dev/null; then
        fail "commit $1 is older than the installed $installed_commit." \
            "Check out a newer one in $source_dir, or see docs/operate/upgrade.md#roll-back."
    fi
}

refuse_older_version() {
    local new_version
    new_version=$(version_in "$venv")
    dpkg --compare-versions "$new_version" ge "$1" ||
        fail "release $new_version is older than the installed $1." \
            "Check out a newer one in $source_dir, or see docs/operate/upgrade.md#roll-back."
}

# A commit of another branch may be newer, and still lack a migration.
refuse_unknown_schema() {
    local revision migrations
    revision=$(sql holdfast -c "SELECT version_num FROM alembic_version")
    migrations=$(in_clone ls-tree --name-only "$1" infra/postgres/migrations/versions/)
    [[ $migrations == *"/${revision}_"* ]] ||
        fail "commit $1 lacks migration $revision, which the database has had. Check out one that has it in $source_dir."
}

# --- What is installed and what runs ---

# environment_of UNIT_FILE: prints the environment that it starts.
environment_of() { grep -oPm1 '^ExecStart=\K.*(?=/bin/holdfast )' "$units_dir/$1"; }

version_in() { "$1/bin/holdfast" --version | awk '{ print $NF }'; }

# A rollback returns the processes to the old environment, and leaves the jobs in the new one.
is_rolled_back() { [ "$(environment_of holdfast-relay@.service)" != "$(environment_of holdfast-audit.service)" ]; }

runs_commit() {
    [ "$(cat "$commit_file" 2>/dev/null)" = "$1" ] && ! is_unfinished upgrade && ! is_rolled_back
}

# Prints the unit of each process that runs or is enabled. holdfast-fetch@ is a scheduled job.
list_processes() {
    local units unit state
    units=$(systemctl list-units --all --plain --no-legend 'holdfast-*@*.service')
    while read -r unit _ state _; do
        [[ -n $unit && $unit != holdfast-fetch@* ]] || continue
        if [[ $state != inactive && $state != failed ]] || systemctl --quiet is-enabled "$unit"; then
            echo "$unit"
        fi
    done <<< "$units"
}

main_pid_of() { systemctl show --property MainPID --value "$1"; }

runs_new_release() { grep -qsF "$venv/bin/" "/proc/$(main_pid_of "$1")/cmdline"; }

is_ready() {
    local variables port address
    if ! runs_new_release "$1"; then
        echo "It is $(systemctl is-active "$1"), and no process of $venv. See \`journalctl -u $1\`."
        return 1
    fi
    variables=$(tr '\0' '\n' < "/proc/$(main_pid_of "$1")/environ") || return
    port=$(sed -n 's/^HOLDFAST_METRICS_PORT=//p' <<< "$variables")
    address=$(sed -n 's/^HOLDFAST_METRICS_ADDRESS=//p' <<< "$variables")
    # A process without this port cannot be asked.
    [ "${port:-0}" != 0 ] || return 0
    [[ $address != *:* ]] || address="[$address]"
    curl --silent --show-error --fail-with-body --max-time 5 --noproxy '*' "http://${address:-127.0.0.1}:$port/readyz"
}

wait_until_ready() {
    local unit
    for unit in "$@"; do
        wait_until $ready_seconds "$unit is ready" is_ready "$unit"
    done
}

# --- Steps ---

# run_backup_job NAME: returns after a run of that service which began after this call.
run_backup_job() {
    if [ "$(systemctl is-active "$1")" = activating ]; then
        # This only waits for the timer's run, which may have missed the latest change.
        limited $backup_seconds systemctl start "$1" || true
    fi
    if limited $backup_seconds systemctl start "$1"; then
        return
    fi
    if [ "$1/$(systemctl show --property=ExecMainStatus --value "$1")" = holdfast-backup-files/75 ]; then
        echo "The backup is in order, but the heartbeat service does not answer. Going on."
        return
    fi
    journalctl --sync
    journalctl --unit "$1" --lines 15 --no-pager >&2
    fail "$1.service failed; its log is above."
}

back_up() {
    run_backup_job holdfast-backup
    run_backup_job holdfast-backup-files
}

build_environment() {
    # A restore may have built it, without this marker.
    if [ -e "$venv/complete" ] || grep -qsF "=$venv/bin/" $units_dir/holdfast*.service; then
        echo "It is already installed."
        return
    fi
    install_release "$1" "$venv"
    sync --file-system "$venv"
    write_file "$venv/complete" 644 <<< "$1"
}

try_deployment_files() {
    local trial_dir=$progress_root/trial
    rm -rf "$trial_dir"
    "$venv/bin/holdfast" deploy write "$trial_dir" --env-dir "$config_dir" --backup-to "$storage" > /dev/null
    rm -rf "$trial_dir"
}

keep_previous_release() {
    rm -rf $previous_dir
    install -d $previous_dir/systemd
    cp $units_dir/holdfast-*@.service $previous_dir/systemd/
    # Scheduled jobs are not rolled back.
    rm -f $previous_dir/systemd/holdfast-fetch@.service
    # `deploy write` overwrites edits to these.
    [ ! -d "$deploy_dir" ] || cp -a "$deploy_dir" $previous_dir/deploy
}

# From the migration on, only this commit can restore the database. Every backup script archives $config_dir.
archive_commit() {
    record_commit "$1"
    run_backup_job holdfast-backup-files
}

# Changes only the environment, since the file may have been edited.
update_shell_profile() {
    local file=/etc/profile.d/holdfast.sh environment='/opt/holdfast/[^/:[:space:]]+/bin' updated
    if grep -qsE "$environment" $file; then
        updated=$(sed -E "s#$environment#$venv/bin#g" $file)
        write_file $file 644 <<< "$updated"
    else
        write_shell_profile
    fi
}

# Only the broker's administrator can see other users' permissions.
verify_broker_users() (
    local password
    set -a
    # shellcheck source=/dev/null
    . "$config_dir/settings.env"
    # shellcheck source=/dev/null
    . "$config_dir/set-up.env"
    set +a
    password=$(cat "$config_dir/admin.password")
    HOLDFAST_BROKER_MANAGEMENT_URL=http://admin:$password@127.0.0.1:15672 limited 600 "$venv/bin/holdfast" topology verify
)

# A relay of the old release gets the setting when it is replaced.
start_api_check() {
    local units unit
    set_api_check
    units=$(list_processes)
    for unit in $units; do
        if [[ $unit == holdfast-relay@* ]] && runs_new_release "$unit" && ! has_api_check "$unit"; then
            show "Restarting $unit, so that it checks the API"
            limited $ready_seconds systemctl restart "$unit"
            wait_until_ready "$unit"
        fi
    done
}

has_api_check() { grep -qsz ^HOLDFAST_API_CHECK_URL= "/proc/$(main_pid_of "$1")/environ"; }

# Prints a process's place in the order of "Replace the workers".
group_of() {
    case ${1#holdfast-} in
        approvals@*) echo approvals ;;
        relay@*) echo relays ;;
        bank@* | webhooks@* | api@* | sellers@* | console@*) echo "optional processes" ;;
        *) echo workers ;;
    esac
}

replace_processes() {
    local units group unit members outdated
    units=$(list_processes)
    for group in approvals workers relays "optional processes"; do
        show "Replacing the $group"
        members=()
        outdated=()
        for unit in $units; do
            [ "$(group_of "$unit")" = "$group" ] || continue
            members+=("$unit")
            runs_new_release "$unit" || outdated+=("$unit")
        done
        if [ ${#outdated[@]} != 0 ]; then
            # systemd refuses to start a unit that has failed too often.
            systemctl reset-failed "${outdated[@]}"
            limited $ready_seconds systemctl restart "${outdated[@]}"
        fi
        wait_until_ready "${members[@]}"
    done
}

# It restarts the connector, so it must not come before that one's turn.
install_backup_script() {
    local units
    limited $backup_seconds "$deploy_dir/backup/holdfast-backup" start
    mapfile -t units < <(list_processes)
    wait_until_ready "${units[@]}"
}

check_installation() {
    show "Checking the topology"
    as_owner topology verify
    show "Checking the installation"
    as_owner doctor
    show "Auditing the ledger"
    as_owner audit --full
    # shellcheck disable=SC2034
    current_step=
}
