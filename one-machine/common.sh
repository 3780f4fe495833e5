# What the verbs of holdfast-machine share. The entry script sets `script`, `script_dir` and `verb`.
# shellcheck shell=bash disable=SC2034,SC2154

source_dir=${script_dir%/*}
config_dir=/etc/holdfast
settings_file=$config_dir/machine.conf
commit_file=$config_dir/commit
deploy_dir=/opt/holdfast/deploy
storage=/mnt/backup
backup_script=/usr/local/sbin/holdfast-backup
profile=/var/lib/holdfast-bank/profile.toml
caddyfile=/etc/caddy/Caddyfile
caddy_override_file=/etc/systemd/system/caddy.service.d/holdfast.conf
# Not in the backup: a restored machine must not inherit the progress of the old one.
progress_root=/var/lib/holdfast-machine
progress_dir=$progress_root/$verb

setting_names=(
    DOMAIN OPERATORS HEARTBEAT_URL
    ALERT_WEBHOOK_URL ALERT_EMAIL_TO ALERT_EMAIL_FROM SMTP_RELAY SMTP_USER SMTP_PASSWORD RUNBOOK_URL
)
# The kernel keeps part of a machine's 4 GiB for itself.
min_memory_mib=3500
min_disk_mib=10240
answer_seconds=3600

current_step=
failure=
exit_functions=()

# --- Running ---

# Gives every verb the same environment, and takes the lock.
begin() {
    [ "$(id -u)" = 0 ] || fail "$verb needs root. Run it again in root's shell."
    export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive
    # Root's shell may be an operator's or the owner's.
    unset "${!HOLDFAST_@}" "${!PG@}" "${setting_names[@]}"
    umask 022
    cd /
    # Only questions read the keyboard, on descriptor 3, so that no program swallows an answer.
    exec 3<&0 </dev/null
    # Child processes inherit the lock, so a second run cannot overtake those of a killed one.
    # Anyone who can open the file could hold the lock.
    (umask 077 && touch /run/holdfast-machine.lock)
    exec 9>/run/holdfast-machine.lock
    flock --wait 5 9 || fail "another run, or a program that it started, is still working. Run this again when it has ended."
    trap 'failure="a command exited with $? (${BASH_SOURCE[0]##*/}, line $LINENO)"' ERR
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 143' TERM
    trap finish EXIT
    select_system
    venv=$(installed_venv)
    # A machine that was set up by hand may mount its storage elsewhere.
    storage=$(grep -soPm1 '^RequiresMountsFor=\K.*' /etc/systemd/system/holdfast-backup.service || echo "$storage")
}

finish() {
    local status=$? exit_function
    trap - ERR
    set +e
    # The terminal may be gone.
    trap '' PIPE HUP
    for exit_function in "${exit_functions[@]}"; do
        "$exit_function"
    done
    if [ "$status" != 0 ] && [ -n "$current_step" ]; then
        echo "holdfast-machine: $verb stopped at \"$current_step\"${failure:+: $failure}." >&2
        echo "Fix the cause above, and run \`$script $verb\` again." >&2
    elif [ "$status" != 0 ] && [ -n "$failure" ]; then
        echo "holdfast-machine: $verb stopped: $failure." >&2
    fi
    exit "$status"
}

# at_exit FUNCTION: calls it however the script ends, except by SIGKILL.
at_exit() { exit_functions+=("$1"); }

# fail MESSAGE: the message names what failed, the cause and the next step.
fail() {
    echo "holdfast-machine: $*" >&2
    failure=
    exit 1
}

require_no_arguments() { [ $# = 0 ] || fail "$verb takes no arguments, but got: $*"; }

# show DESCRIPTION: announces work that every run does.
show() {
    current_step=$1
    echo "==> $1"
}

# step NAME DESCRIPTION COMMAND...: runs the command unless an earlier run has completed it.
# The command must be safe to repeat. Never call this in a condition, where bash ignores failures.
step() {
    local step_name=$1 description=$2
    shift 2
    if is_done "$step_name"; then
        echo "==> $description: already done"
        return
    fi
    show "$description"
    "$@"
    # Its files must be on the disk before the record that says so.
    sync --file-system /etc /opt /var/lib
    mark_done "$step_name"
    current_step=
}

is_done() { [ -e "$progress_dir/$1.done" ]; }
mark_done() { remember "$1.done" "$(date -u +%FT%TZ)"; }
forget_progress() { rm -rf "$progress_dir"; }

# remember NAME VALUE, and recall NAME, which prints nothing for an unknown name.
remember() {
    install -d -m 700 "$progress_root" "$progress_dir"
    write_file "$progress_dir/$1" 600 <<< "$2"
}
recall() { [ ! -e "$progress_dir/$1" ] || cat "$progress_dir/$1"; }

# is_unfinished VERB: whether that verb has recorded progress, but not `finished`.
is_unfinished() { [ -d "$progress_root/$1" ] && [ ! -e "$progress_root/$1/finished.done" ]; }

# write_file PATH MODE [GROUP]: replaces the file with standard input, atomically and durably.
write_file() {
    local partial=${1%/*}/.${1##*/}.partial
    install -D -m "$2" -g "${3:-root}" /dev/stdin "$partial"
    sync "$partial"
    mv -fT "$partial" "$1"
    sync "${1%/*}"
}

# limited SECONDS PROGRAM...: runs a program that could hang.
limited() {
    local status=0
    timeout --foreground --kill-after=30 "$@" || status=$?
    [ "$status" != 124 ] || echo "holdfast-machine: $2 did not finish within $1 seconds." >&2
    return "$status"
}

# wait_until SECONDS WHAT COMMAND...: repeats the command until it succeeds.
wait_until() {
    local limit_seconds=$1 what=$2 output
    local deadline=$((SECONDS + limit_seconds))
    shift 2
    until output=$("$@" 2>&1); do
        [ "$SECONDS" -lt "$deadline" ] || fail "waited $limit_seconds seconds in vain until $what. $(tail -c 1000 <<< "$output")"
        sleep 1
    done
}

# ask VARIABLE PROMPT [OPTION OF read]
ask() {
    printf '%s' "$2"
    read -r -u 3 -t "$answer_seconds" "${@:3}" "$1" || fail "got no answer. Run $verb again in a terminal."
    [ -t 3 ] && [ $# = 2 ] || echo
}

# Sets `backup_key`. Give it to age as -i <(echo "$backup_key"), which keeps it off the disk.
ask_backup_key() {
    ask backup_key 'Backup key: ' -s
    [[ $backup_key == AGE-SECRET-KEY-* ]] || fail "that is no backup key. Paste the line that begins with AGE-SECRET-KEY-."
}

# --- Settings ---

# Sets a variable for each setting; empty if it is absent. The file is data, so `&` and `$` mean nothing.
read_settings() {
    local name line value number=0
    for name in "${setting_names[@]}"; do
        printf -v "$name" ''
    done
    [ -e "$settings_file" ] || return 0
    while read -r line || [ -n "$line" ]; do
        number=$((number + 1))
        line=${line%$'\r'}
        [[ -n $line && $line != '#'* ]] || continue
        name=${line%%=*}
        value=${line#*=}
        [[ $line =~ ^[A-Z_]+= && " ${setting_names[*]} " == *" $name "* ]] ||
            fail "line $number of $settings_file is no setting. Write NAME=VALUE, with one of: ${setting_names[*]}."
        if [[ $value == \"*\" || $value == \'*\' ]]; then
            value=${value:1:-1}
        fi
        printf -v "$name" %s "$value"
    done < "$settings_file"
}

bad_setting() { fail "$1 in $settings_file $2. Correct it, and run $verb again."; }

refuse_example() {
    [[ ! ${!1,,} =~ (^|[./@])example\.(com|org|net)($|[:/?]) ]] || bad_setting "$1" "still has the example's domain"
}

require_url() {
    local pattern='^https?://[^[:space:]"'\''\\]+$'
    [[ ${!1} =~ $pattern ]] || bad_setting "$1" "must be an http or https URL without spaces, quotes or backslashes"
    refuse_example "$1"
}

# Refuses settings with which no heartbeat or alert would reach anyone.
require_alert_settings() {
    local name
    require_url HEARTBEAT_URL
    [ -n "$ALERT_WEBHOOK_URL$SMTP_RELAY" ] || bad_setting "ALERT_WEBHOOK_URL or SMTP_RELAY" "must be set"
    [ -z "$ALERT_WEBHOOK_URL" ] || require_url ALERT_WEBHOOK_URL
    [ -z "$RUNBOOK_URL" ] || require_url RUNBOOK_URL
    [[ $RUNBOOK_URL != *[#\$]* ]] || bad_setting RUNBOOK_URL "must be the page's address, without # or \$"
    [ -n "$ALERT_EMAIL_TO$ALERT_EMAIL_FROM$SMTP_RELAY$SMTP_USER$SMTP_PASSWORD" ] || return 0
    for name in ALERT_EMAIL_TO ALERT_EMAIL_FROM SMTP_RELAY SMTP_USER SMTP_PASSWORD; do
        [ -n "${!name}" ] || bad_setting "$name" "must be set to send alerts by email"
    done
    [[ $SMTP_RELAY =~ ^[^[:space:]/]+:[0-9]+$ ]] || bad_setting SMTP_RELAY "must be HOST:PORT"
    for name in ALERT_EMAIL_TO ALERT_EMAIL_FROM; do
        [[ ${!name} == ?*@?* ]] || bad_setting "$name" "must be an email address"
    done
    for name in ALERT_EMAIL_TO ALERT_EMAIL_FROM SMTP_RELAY; do
        refuse_example "$name"
    done
}

# Gives the backup the heartbeat's URL, and keeps the file's other lines.
write_heartbeat_url() {
    local file=$config_dir/backup.env other_lines=
    [ ! -e $file ] || other_lines=$(sed '/^HEARTBEAT_URL=/d' $file)
    write_file $file 600 <<< "HEARTBEAT_URL='$HEARTBEAT_URL'${other_lines:+$'\n'$other_lines}"
}

# --- Refusals, which change nothing ---

require_systemd() {
    [ -d /run/systemd/system ] || fail "systemd is not running, and $verb needs it. Use a machine that boots it."
}

require_memory() {
    local memory_mib
    memory_mib=$(awk '/^MemTotal:/ { print int($2 / 1024) }' /proc/meminfo)
    [ "$memory_mib" -ge $min_memory_mib ] ||
        fail "this machine has $memory_mib MiB of memory, and Holdfast needs 4 GiB. Use a larger one."
}

# require_disk MIB [PATH]: that much is free where the path is or will be; by default the database's.
require_disk() {
    local folder=${2:-$cluster_dir} free_mib
    while [ ! -e "$folder" ]; do
        folder=$(dirname "$folder")
    done
    free_mib=$(df --output=avail --block-size=1M "$folder" | tail -1 | tr -d ' ')
    [ "$free_mib" -ge "$1" ] || fail "the disk of $folder has $free_mib MiB free, and $verb needs $1 MiB. Enlarge it."
}

require_storage() {
    limited 60 mountpoint -q $storage || fail "nothing is mounted at $storage, or it does not answer. Mount the storage there."
}

owns_storage() { read_storage_owner | cmp -s /var/lib/holdfast-backup/owner -; }

read_storage_owner() { limited 60 head -n 1 $storage/owner 2>/dev/null || echo nobody; }

require_own_storage() {
    require_storage
    owns_storage || fail "this machine does not own $storage, whose owner is $(read_storage_owner)." \
        "Mount this machine's storage, or see docs/operate/restore.md."
    limited 60 $backup_script is-owner || fail "this machine may not write to $storage. The cause is above."
}

require_installation() {
    if [ ! -e $config_dir/set-up.env ] || [ ! -x "$venv/bin/holdfast" ]; then
        fail "Holdfast is not installed on this machine. Run install or restore first."
    fi
    refuse_upgraded_system
    local other_verb
    for other_verb in install restore; do
        ! is_unfinished $other_verb || fail "$other_verb has not finished on this machine. Run it again first."
    done
}

# Refuses a machine with anything that `install` or `restore` would replace.
require_empty_machine() {
    local found
    found=$(list_existing_data)
    [ -z "$found" ] || fail "this machine belongs to another installation: it has ${found%%$'\n'*}. Run $verb on an empty Debian $debian_version."
}

list_existing_data() {
    local path
    for path in "$config_dir"/set-up.env "$progress_root"/{install,restore}/checks.done /etc/systemd/system/holdfast* /var/lib/holdfast-kept/*/* \
        /etc/rabbitmq/rabbitmq.conf /etc/postgresql/*/*; do
        [ ! -e "$path" ] || [ "$path" = "$cluster_config_dir" ] || echo "$path"
    done
    if has_database_data; then
        echo "data in PostgreSQL"
    fi
    if [[ $(dpkg --verify caddy 2>/dev/null) == */etc/caddy/Caddyfile* ]]; then
        echo "an edited /etc/caddy/Caddyfile"
    fi
}

# PostgreSQL numbers the databases and tables of users from 16384.
has_database_data() {
    [ -d "$cluster_dir/base" ] || return
    [ -n "$(find "$cluster_dir"/{base,pg_tblspc} -printf '%f\n' | awk '/^[0-9]+$/ && $0 + 0 >= 16384')" ]
}

# Someone may have finished by hand what a failed run began, which the recorded progress does not show.
refuse_to_replace() {
    fail "$1, so $verb would replace its data. If you have finished the work by hand, delete $progress_dir," \
        "and do not run $verb again. Otherwise begin again on an empty machine."
}

refuse_unpublished_commit() {
    [ -z "$(in_clone for-each-ref --count=1 --contains "$1" refs/remotes)" ] || return 0
    # A clone cannot tell a published tag from one of its own.
    [[ $(limited 60 git -C "$source_dir" ls-remote --tags origin) == *"$1"* ]] ||
        fail "commit $1 is only in $source_dir, so a restore could not install it. Push it, or check out a published one."
}

# --- Programs ---

# Installs the missing packages without those that they recommend, such as Prometheus's node exporter.
install_packages() {
    local states
    states=$(dpkg-query --show --showformat='${db:Status-Status}\n' "$@" 2>&1 | sort -u) || true
    [ "$states" != installed ] || return 0
    local apt=(apt-get --yes --quiet -o DPkg::Lock::Timeout=600 -o DPkg::Options::=--force-confold)
    # An interrupted run leaves packages half installed. What dpkg cannot finish, apt repairs or reports.
    limited 1800 dpkg --force-confold --configure --pending || true
    limited 600 "${apt[@]}" update
    limited 3600 "${apt[@]}" install --fix-broken --no-install-recommends "$@"
}

in_clone() { git -C "$source_dir" "$@"; }

# Prints the commit that the clone has checked out.
clone_commit() {
    local changes
    changes=$(in_clone status --porcelain --untracked-files=no -- . ':!one-machine') ||
        fail "git cannot read $source_dir. Run this script from a clone of Holdfast that root owns."
    [ -z "$changes" ] || fail "$source_dir has changes that are in no commit, so a restore could not install them. Commit and push them, or undo them."
    in_clone rev-parse HEAD
}

# install_release COMMIT VENV: installs that commit of the clone. Never give it an environment that is in use.
install_release() {
    local build_dir=$progress_root/build python
    local pip=(limited 3600 "$2/bin/pip" install --quiet --disable-pip-version-check)
    python=$(provide_python "$1")
    rm -rf $build_dir
    install -d -m 700 $progress_root $build_dir
    in_clone archive "$1" | tar --extract --directory $build_dir
    "$python" -m venv --clear "$2"
    "${pip[@]}" --require-hashes -r $build_dir/requirements/production.lock
    "${pip[@]}" $build_dir $build_dir/clients/python
    rm -rf $build_dir
}

# commit_of RELEASE and revision_of RELEASE: print nothing for an unknown release.
commit_of() { awk -v release="$1" '$1 == release { print $2 }' "$script_dir/releases.txt"; }
revision_of() { awk -v release="$1" '$1 == release { print $3 }' "$script_dir/releases.txt"; }

record_commit() { write_file $commit_file 644 <<< "$1"; }

# Prints the environment of the scheduled jobs, or else that of a new installation. After a rollback, the
# processes run an older one.
installed_venv() {
    grep -soPm1 '^ExecStart=\K.*(?=/bin/holdfast )' /etc/systemd/system/holdfast-audit.service || echo /opt/holdfast/venv
}

# Puts $venv on the PATH of operators' shells.
write_shell_profile() {
    write_file /etc/profile.d/holdfast.sh 644 \
        <<< "export PATH=\$PATH:$venv/bin HOLDFAST_DATABASE_URL=postgresql:///holdfast?host=/run/postgresql"
}

print_caddy_log_options() {
    cat <<'END'
	# Caddy logs a request that fails, and the address of a buyer's page is a secret.
	log {
		format filter {
			wrap json
			fields {
				request>uri delete
			}
		}
	}
END
}

# Writes the deployment files of $venv's release, and installs its units. Restarts nothing.
install_units() {
    "$venv/bin/holdfast" deploy write $deploy_dir --env-dir $config_dir --backup-to "$storage" --force >/dev/null
    cp $deploy_dir/systemd/holdfast* /etc/systemd/system/
    write_file $caddy_override_file 644 <<'END'
# Written by holdfast-machine. Debian's unit leaves a crashed Caddy down, which stops shops and releases.
[Service]
Restart=always
RestartSec=3
END
    systemctl daemon-reload
}

# --- Logins. The first two run $venv's `holdfast` with their arguments. ---

as_owner() (
    set -a
    # shellcheck source=/dev/null
    . $config_dir/settings.env
    # shellcheck source=/dev/null
    . $config_dir/set-up.env
    limited 86400 "$venv/bin/holdfast" "$@"
)

as_administrator() {
    local password
    password=$(cat $config_dir/admin.password)
    HOLDFAST_DATABASE_URL=postgresql://admin:$password@127.0.0.1:5432/holdfast \
        HOLDFAST_BROKER_MANAGEMENT_URL=http://admin:$password@127.0.0.1:15672 \
        limited 86400 "$venv/bin/holdfast" "$@"
}

as_postgres() { runuser -u postgres -- "$@"; }

# sql DATABASE [OPTION OF psql]...: as the superuser, printing bare values.
sql() { PGCONNECT_TIMEOUT=30 as_postgres psql -XqAt -v ON_ERROR_STOP=1 --dbname "$@"; }

newest_secrets() { limited 60 find $storage/secrets -name '*.tar.age' | sort | tail -1; }
