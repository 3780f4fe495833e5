# holdfast-machine install: sets up an empty machine. On a finished one, it applies the settings again.
# shellcheck shell=bash disable=SC2153,SC2154

# shellcheck source=one-machine/servers.sh
. "$script_dir/servers.sh"
# shellcheck source=one-machine/alerts.sh
. "$script_dir/alerts.sh"
# shellcheck source=one-machine/api-check.sh
. "$script_dir/api-check.sh"
# shellcheck source=one-machine/rehearse.sh
. "$script_dir/rehearse.sh"

copy_command='copy_command = ["/usr/local/sbin/holdfast-backup", "kept", "{path}", "{name}"]'

main() {
    require_no_arguments "$@"
    if [ -e "$commit_file" ] && ! is_unfinished install; then
        apply_settings
    else
        install_machine
    fi
}

install_machine() {
    local commit
    is_done checks || require_suitable_machine
    if ! is_done cluster && { [ -e "$config_dir/set-up.env" ] || has_database_data; }; then
        refuse_to_replace "this machine has got an installation since install began"
    fi
    require_settings
    require_installation_settings
    require_profile
    require_unused_storage
    # A later run installs the same commit, whatever the clone has checked out by then.
    commit=$(recall commit)
    if ! is_done release; then
        commit=$(clone_commit)
        refuse_unpublished_commit "$commit"
        require_python "$commit"
    fi
    mark_done checks
    remember commit "$commit"
    chmod 600 "$settings_file"

    step packages "Installing Debian's packages" install_servers
    step release "Installing Holdfast at commit ${commit:0:12}" install_release "$commit" "$venv"
    step profile "Checking the bank's profile" complete_profile
    step cluster "Creating the PostgreSQL cluster" create_cluster
    step broker "Keeping RabbitMQ off the network" configure_broker
    show "Starting the servers"
    start_servers
    step administrators "Giving both servers an administrator" add_administrators
    step key "Creating the backup key" create_backup_key
    step holdfast "Setting up Holdfast and Caddy" set_up_holdfast
    step units "Installing the systemd units" set_up_units
    record_commit "$commit"
    write_heartbeat_url
    step backup "Making the first backup" start_backup
    show "Starting Holdfast"
    start_holdfast
    step alerts "Setting up the alerts" start_alerts
    step updates "Switching on Debian's security updates" enable_security_updates
    mark_done finished
    echo
    echo "Holdfast runs, with a backup and alerts."
    warn_of_unsynchronized_clock
    print_operators_commands
}

apply_settings() {
    require_installation
    require_own_storage
    grep -q alerts.env "$backup_script" ||
        fail "this machine's backup script is too old to watch the alerts. Run upgrade first."
    require_settings
    echo "Holdfast is installed, so this only applies the heartbeat and alert settings of $settings_file."
    chmod 600 "$settings_file"
    write_heartbeat_url
    show "Setting up the alerts"
    start_alerts
    warn_of_unsynchronized_clock
    echo
    print_operators_commands
}

# --- Refusals ---

require_settings() {
    [ -e "$settings_file" ] || fail "there is no $settings_file. Copy $script_dir/machine.conf there, and edit it."
    read_settings
    require_alert_settings
}

require_installation_settings() {
    local operators operator user_id
    if can_lose_emails && [ -z "$ALERT_WEBHOOK_URL" ]; then
        bad_setting ALERT_WEBHOOK_URL "must be set on Debian $debian_version, where an alert by email can be lost unnoticed"
    fi
    [[ $DOMAIN =~ ^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)+[a-z][a-z0-9-]*$ ]] || bad_setting DOMAIN "must be a domain name in lower case"
    refuse_example DOMAIN
    read -ra operators <<< "$OPERATORS"
    if [ ${#operators[@]} != 2 ] || [ "${operators[0]}" = "${operators[1]}" ]; then
        bad_setting OPERATORS "must be two different logins, with a space between them"
    fi
    for operator in "${operators[@]}"; do
        [[ $operator =~ ^[a-z][a-z0-9_-]{0,31}$ ]] || bad_setting OPERATORS "may have only lower-case letters, digits, _ and -"
        user_id=$(id -u "$operator" 2>/dev/null) || user_id=1000
        if [ "$user_id" -lt 1000 ] || [[ $operator =~ ^(admin|postgres|rabbitmq|caddy|prometheus|nobody|holdfast.*)$ ]]; then
            bad_setting OPERATORS "names $operator, which is reserved for the system"
        fi
    done
    if is_done holdfast && [ "$(recall identity)" != "$DOMAIN $OPERATORS" ]; then
        bad_setting "DOMAIN or OPERATORS" "has changed, but Holdfast is already set up for: $(recall identity)"
    fi
}

require_profile() {
    local example=$source_dir/examples/banks/by-hand.toml example_iban content
    [ -e "$profile" ] || fail "there is no $profile. Copy $example there, and edit it."
    example_iban=$(grep -om1 'DE[0-9]\{20\}' "$example")
    content=$(sed 's/#.*//' "$profile" | tr -d ' \t\r')
    [[ ${content^^} != *"$example_iban"* ]] || fail "$profile still has the example's IBAN. Put in your account, and run install again."
    refuse_example_holder "$example" "${content^^}"
    refuse_example_bic "$example" "${content^^}" "${example_iban:4:8}"
    if grep -q '^copy_command=' <<< "$content" && ! grep -qxF "${copy_command// /}" <<< "$content"; then
        fail "$profile has another copy_command, but a restore needs every payment file on the storage. Remove that line."
    fi
}

# refuse_example_holder EXAMPLE CONTENT: the profile's content is in upper case, without comments and spaces.
refuse_example_holder() {
    local holder key
    holder=$(grep -oPm1 '^holder = "\K[^"]+' "$1")
    for key in holder initiating_party; do
        if grep -qiE "$key=[\"']+${holder// /}[\"']" <<< "$2"; then
            fail "$profile still has the example's $key, $holder. Put in the name of your account's holder, and run install again."
        fi
    done
}

# refuse_example_bic EXAMPLE CONTENT BANK_CODE: the BIC is a real bank's, so that bank's customers may have it.
refuse_example_bic() {
    local bic table tables
    bic=$(grep -oPm1 '^bic = "\K[^"]+' "$1")
    # A line for each table, and so for each account.
    tables=${2//$'\n'/ }
    tables=${tables//[[\{]/$'\n'}
    while read -r table; do
        if [[ $table == *"$bic"* && ! $table =~ DE[0-9]{2}$3 ]]; then
            fail "$profile still has the example's BIC, $bic, for an account at another bank. Put in your bank's, and run install again."
        fi
    done <<< "$tables"
}

require_unused_storage() {
    local found
    require_storage
    if is_done checks && owns_storage; then
        return
    fi
    # An interrupted run may have left these folders empty.
    found=$(limited 60 find "$storage" -mindepth 1 -maxdepth 1 -regextype egrep \
        \( -name owner -o -regex '.*/(database|secrets|kept)' ! -empty \) -print -quit)
    [ -z "$found" ] || fail "the storage belongs to another installation: it has $found." \
        "Mount an empty one, or run restore to bring that installation back."
    [ -w "$storage" ] || fail "root cannot write to $storage. Mount it writable; NFS needs no_root_squash."
}

# --- Steps ---

# Adds one line, and keeps the rest as the operator wrote it.
complete_profile() {
    if ! grep -q '^\s*copy_command\s*=' "$profile"; then
        sed --in-place --follow-symlinks "/^\s*\[folders\]/a $copy_command" "$profile"
    fi
    chmod 644 "$profile"
    "$venv/bin/holdfast" bank profile check "$profile"
}

# The package's cluster has this machine's locale, which the machine of a restore may lack.
create_cluster() {
    systemctl stop "$cluster_unit"
    # The checks have found no data in it, and only later steps write any.
    rm -rf "$cluster_config_dir" "$cluster_dir"
    pg_createcluster --locale C.UTF-8 "$postgres_version" main >/dev/null
}

configure_broker() {
    write_file /etc/systemd/system/epmd.socket.d/local.conf 644 <<'END'
[Socket]
ListenStream=
ListenStream=127.0.0.1:4369
END
    write_file /etc/rabbitmq/rabbitmq-env.conf 644 <<< NODENAME=rabbit@localhost
    write_file /etc/rabbitmq/enabled_plugins 644 <<< '[rabbitmq_management,rabbitmq_prometheus].'
    write_file /etc/rabbitmq/rabbitmq.conf 644 <<'END'
listeners.tcp.1 = 127.0.0.1:5672
management.tcp.ip = 127.0.0.1
prometheus.tcp.ip = 127.0.0.1
distribution.listener.interface = 127.0.0.1
max_message_size = 4194304
END
    # Its syslog client opens a UDP port, even if it is not used.
    write_file /etc/rabbitmq/advanced.config 644 <<< '[{syslog, [{protocol, {rfc3164, udp, [{ip, {127,0,0,1}}]}}]}].'
    # A reboot since the packages' installation has started it with the defaults.
    systemctl daemon-reload
    systemctl stop rabbitmq-server epmd.socket epmd
}

add_administrators() {
    local password
    if [ ! -e "$config_dir/admin.password" ]; then
        password=$(openssl rand -hex 24)
        write_file "$config_dir/admin.password" 600 <<< "$password"
    fi
    password=$(cat "$config_dir/admin.password")
    if [ -z "$(sql postgres -c "SELECT 1 FROM pg_roles WHERE rolname = 'admin'")" ]; then
        sql postgres <<< "CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD '$password'"
    fi
    add_broker_administrator
}

# The key counts only once someone has confirmed storing it, so a lost connection cannot lose it.
create_backup_key() {
    local key recipient answer=
    [ ! -s "$config_dir/backup.recipients" ] || return 0
    key=$(age-keygen 2>/dev/null | grep ^AGE-SECRET-KEY-)
    recipient=$(age-keygen -y <<< "$key")
    cat <<END

This is the backup key. Without it nothing can be restored, and this machine does not keep it.
It replaces any key that an interrupted run has shown.

    $key

Store it in your company's password manager, and on paper in a safe. Keep it from the operators.
END
    while [ "$answer" != stored ]; do
        ask answer 'Type "stored" when you have: '
    done
    write_file "$config_dir/backup.recipients" 644 <<< "$recipient"
}

print_caddyfile() {
    cat <<END
{
	admin off
$(print_caddy_log_options)
	# Debian's Caddy 2.6.2 predates the fix for HTTP/2 Rapid Reset (CVE-2023-44487).
	servers {
		protocols h1
	}
}
escrow.$DOMAIN {
	reverse_proxy 127.0.0.1:8470
}
payouts.$DOMAIN {
	reverse_proxy 127.0.0.1:8490
}
END
}

set_up_holdfast() {
    local operators operator options=()
    print_caddyfile | write_file "$caddyfile" 644
    limited 300 systemctl restart caddy
    read -ra operators <<< "$OPERATORS"
    for operator in "${operators[@]}"; do
        add_operator_account "$operator"
        options+=(--operator "$operator")
    done
    # Before `init`, which would otherwise have the relay go through DNS.
    set_api_check
    echo "Each operator now types a password for the web console. Nobody may learn both."
    as_administrator init --out "$config_dir" --bank-profile "$profile" "${options[@]}" --proxies 127.0.0.1 \
        --api-url "https://escrow.$DOMAIN" --sellers-url "https://payouts.$DOMAIN" --json <&3 >/dev/null
    remember identity "$DOMAIN $OPERATORS"
}

set_up_units() {
    create_bank_folders
    write_shell_profile
    install_units
    enable_units
}

# Registering the bank takes two operators, so it is only printed.
print_operators_commands() {
    local operators
    [ -z "$(sql holdfast -c 'SELECT 1 FROM shops LIMIT 1')" ] || return 0
    read -ra operators <<< "$OPERATORS"
    echo "Next, install each operator's SSH key: docs/operate/one-machine.md#5-register-the-bank-and-the-shop"
    echo "Then ${operators[0]:-an operator} logs in, and registers the bank. Each command prints the one with which another operator approves it."
    echo
    "$venv/bin/python" - "$profile" <<'END'
import shlex
import sys
from pathlib import Path

from banks.iso20022.profile import read_profile
from banks.keys import public_key, read_signing_key

profile = read_profile(Path(sys.argv[1]))
key = public_key(read_signing_key(profile.bank.signing_key))
commands = [["key", "add", profile.bank.id, "--ed25519", key]]
for account in profile.accounts:
    names = [profile.bank.id, profile.registered_id(account), "--currency", account.currency]
    payee = ["--holder", account.holder, *(["--bic", account.bic] if account.bic else [])]
    commands.append(["account", "add", *names, "--purpose", "clients"])
    commands.append(["account", "instructions", *names, *payee, "--why", "the collecting account"])
for command in commands:
    print("    holdfast bank", shlex.join(command))
END
    echo
    echo "For an account with your own money, use --purpose own and no instructions."
    echo "Then create the shop, as that page says."
}
