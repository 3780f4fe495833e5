# What `install` and `restore` both do to an empty machine.
# shellcheck shell=bash disable=SC2154

broker_users_file=/run/holdfast-broker-users.json
updates_file=/etc/apt/apt.conf.d/52holdfast-updates

require_suitable_machine() {
    require_systemd
    require_memory
    require_disk "$min_disk_mib"
    require_empty_machine
}

install_servers() {
    install_packages postgresql rabbitmq-server caddy pgbackrest age rsync python3-venv git curl sudo openssl locales
    # The packages start their servers, and RabbitMQ's defaults listen on every address.
    systemctl stop "$cluster_unit" rabbitmq-server epmd.socket epmd
    # NFS 4 does not need it.
    systemctl mask --quiet --now rpcbind.socket rpcbind
    id holdfast-bank &>/dev/null || useradd --system holdfast-bank
}

start_servers() {
    systemctl daemon-reload
    systemctl enable --quiet postgresql rabbitmq-server caddy
    limited 600 systemctl start postgresql "$cluster_unit" epmd.socket rabbitmq-server
    wait_until 300 "PostgreSQL accepts connections" pg_isready
}

add_broker_administrator() {
    local users
    users=$(limited 300 rabbitmqctl list_users --silent | cut -f 1)
    if grep -qx guest <<< "$users"; then
        limited 300 rabbitmqctl --quiet delete_user guest
    fi
    if ! grep -qx admin <<< "$users"; then
        import_broker_administrator
    fi
    limited 300 rabbitmqctl --quiet set_user_tags admin administrator
}

# RabbitMQ 4's `add_user` hangs on a password from standard input, and every account could read an argument.
import_broker_administrator() {
    local password
    password=$(cat "$config_dir/admin.password")
    write_file "$broker_users_file" 640 rabbitmq <<< "{\"users\": [{\"name\": \"admin\", \"password\": \"$password\", \"tags\": []}]}"
    limited 300 rabbitmqctl --quiet import_definitions "$broker_users_file" >/dev/null
    rm "$broker_users_file"
    wait_until 60 "RabbitMQ has the user admin" has_broker_user admin
}

has_broker_user() {
    local users
    users=$(limited 300 rabbitmqctl list_users --silent | cut -f 1) || return
    grep -qx "$1" <<< "$users"
}

# PostgreSQL recognizes an operator by the Linux account.
add_operator_account() { id "$1" &>/dev/null || useradd --create-home --shell /bin/bash "$1"; }

# list_bank_folders NAME...: prints paths from the [folders] of the connector's profile.
list_bank_folders() {
    "$venv/bin/python" - "$config_dir" "$@" <<'END'
import sys
from pathlib import Path

from holdfast.deploy.host import find_profile
from holdfast.deploy.secret_files import SecretFiles

_path, profile = find_profile(SecretFiles(Path(sys.argv[1])))
for name in sys.argv[2:]:
    print(getattr(profile.folders, name))
END
}

# The connector's account can edit the profile, so root gives it no folder outside the usual places.
create_bank_folders() {
    local folders folder
    folders=$(list_bank_folders incoming out 'done' refused kept)
    while read -r folder; do
        case $(realpath --canonicalize-missing "$folder") in
            /srv/* | /var/lib/holdfast-kept/* | /var/lib/holdfast-bank/*)
                install -d -m 750 -o holdfast-bank -g holdfast-bank "$folder"
                ;;
            *)
                [ "$(stat --dereference --format=%U "$folder" 2>/dev/null)" = holdfast-bank ] ||
                    fail "the bank's profile names the folder $folder. If that is right, create it for the user holdfast-bank."
                ;;
        esac
    done <<< "/srv/hausbank"$'\n'"$folders"
}

start_backup() {
    local started_at
    started_at=$(date +%s)
    limited 86400 "$deploy_dir/backup/holdfast-backup" start && return
    # This fails if no such unit has ever run.
    journalctl --unit 'holdfast-backup*' --since "@$started_at" --lines 20 --no-pager --quiet >&2 || true
    fail "the first backup failed."
}

# Enables each process, unless the operator has already chosen its instances.
enable_units() {
    local process
    systemctl enable --quiet holdfast-{audit,reconcile,evidence}.timer
    for process in payment bank-events escrow payout query relay exporter approvals bank webhooks console api sellers; do
        compgen -G "/etc/systemd/system/holdfast.target.wants/holdfast-$process@*" >/dev/null ||
            systemctl enable --quiet "holdfast-$process@1"
    done
}

start_holdfast() {
    systemctl enable --quiet holdfast.target
    limited 600 systemctl start holdfast.target
    wait_until 600 "all of Holdfast's processes run" is_holdfast_running
}

is_holdfast_running() {
    local unit
    for unit in /etc/systemd/system/holdfast.target.wants/*@*.service; do
        unit=${unit##*/}
        systemctl is-active --quiet "$unit" || { echo "See: journalctl --unit $unit"; return 1; }
    done
    curl --fail --silent --show-error --max-time 10 --output /dev/null http://127.0.0.1:8470/v1/keys
}

start_alerts() {
    local started_at withheld
    set_up_alerts
    set_up_monthly_rehearsal
    send_test_alert
    started_at=$(date +%s)
    # This archives the new files, and sends the heartbeat.
    limited 3600 systemctl start holdfast-backup-files ||
        fail "the backup of the settings, or the heartbeat, has failed. See: journalctl --unit holdfast-backup-files"
    journalctl --sync
    withheld=$(journalctl --identifier holdfast-backup --since "@$started_at" --output cat --quiet |
        sed -n '/heartbeat is withheld/p')
    if [ -n "$withheld" ]; then
        echo "$withheld" >&2
        echo "Warning: the heartbeat service has got no request. The machine tries again every five minutes." >&2
    fi
    warn_of_email_alone
}

# This is the last step, so that no update holds apt's lock or restarts a server during an earlier one.
enable_security_updates() {
    install_packages unattended-upgrades
    write_file "$updates_file" 644 <<'END'
// Written by holdfast-machine. Reboot by hand each month, and when /run/reboot-required exists.
APT::Periodic::Update-Package-Lists "1";
APT::Periodic::Unattended-Upgrade "1";
Unattended-Upgrade::Automatic-Reboot "false";
END
    systemctl enable --quiet --now apt-daily.timer apt-daily-upgrade.timer
}

warn_of_unsynchronized_clock() {
    [ "$(limited 60 timedatectl show --property=NTPSynchronized --value)" != yes ] || return 0
    echo "Warning: this machine's clock is not synchronized, and a wrong time releases money early or late." \
        "Install systemd-timesyncd unless it has another time service, and check with: timedatectl" >&2
}
