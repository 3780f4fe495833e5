# Debian's Prometheus and Alertmanager, with the shipped rules. docs/operate/monitoring.md describes the result.
# Their files are derived from machine.conf and $deploy_dir, so a restore writes them again.
# shellcheck shell=bash disable=SC2154

monitoring_dir=/etc/prometheus/holdfast
# Once this exists, holdfast-backup withholds the heartbeat while alerts would reach nobody.
alerts_file=$config_dir/alerts.env
prometheus_address=127.0.0.1:9090
alertmanager_address=127.0.0.1:9093
broker_metrics_address=127.0.0.1:15692

has_alerts() { [ -e "$alerts_file" ]; }

# Needs read_settings, RabbitMQ, Caddy's configuration and $deploy_dir. Safe to repeat.
set_up_alerts() {
    require_alert_settings
    refuse_other_prometheus
    # A package starts its service at once, and by default on every address.
    override_command prometheus --config.file=$monitoring_dir/prometheus.yml --web.listen-address=$prometheus_address
    override_command prometheus-alertmanager --config.file=$monitoring_dir/alertmanager.yml \
        --web.listen-address=$alertmanager_address --cluster.listen-address=
    systemctl daemon-reload
    write_prometheus_files
    [ -e $monitoring_dir/alertmanager.yml ] ||
        write_file $monitoring_dir/alertmanager.yml 644 <<< '{route: {receiver: nobody}, receivers: [{name: nobody}]}'
    install_packages prometheus prometheus-alertmanager
    restrict_alertmanager
    write_alertmanager_file
    enable_broker_metrics
    start_monitor prometheus-alertmanager $alertmanager_address
    # Unlike a signal, this returns only when the new receivers are in use.
    fetch_local $alertmanager_address/-/reload --request POST
    load_rules
    wait_until 300 "Prometheus sends its heartbeat to Alertmanager (journalctl -u 'prometheus*')" has_heartbeat_alert
    write_alerts_file
}

# Gives Prometheus the rules and targets of $deploy_dir. Does nothing where this script has set up no alerts.
reload_alerts() {
    has_alerts || return 0
    write_prometheus_files
    load_rules
}

# Alertmanager asks for no password. Whoever connects can silence alerts, and on Debian 12 read the webhook's URL.
restrict_alertmanager() {
    local rules=$monitoring_dir/alertmanager.nft
    install_packages nftables
    write_file $rules 644 <<END
# Written by holdfast-machine. Only root and Prometheus may connect to Alertmanager.
table inet holdfast_alertmanager
delete table inet holdfast_alertmanager
table inet holdfast_alertmanager {
    chain output {
        type filter hook output priority filter
        ip daddr ${alertmanager_address%:*} tcp dport ${alertmanager_address#*:} meta skuid != { root, prometheus } reject with tcp reset
    }
}
END
    nft --file $rules || fail "the kernel refuses the firewall rule in $rules. It needs nftables, as Debian's own kernel has."
    write_file /etc/systemd/system/prometheus-alertmanager.service.d/holdfast-firewall.conf 644 <<END
# Written by holdfast-machine.
[Unit]
After=nftables.service

[Service]
ExecStartPre=+/usr/sbin/nft --file $rules
END
    systemctl daemon-reload
}

# Fails unless each receiver of machine.conf accepts it.
send_test_alert() {
    local integration integrations=()
    local -A delivered_before
    [ -z "$ALERT_WEBHOOK_URL" ] || integrations+=(webhook)
    [ -z "$SMTP_RELAY" ] || integrations+=(email)
    for integration in "${integrations[@]}"; do
        delivered_before[$integration]=$(count_deliveries "$integration")
    done
    local since=$EPOCHSECONDS
    # Alertmanager would not repeat an alert with the same labels.
    amtool --alertmanager.url=http://$alertmanager_address alert add HoldfastTestAlert severity=none "test=$EPOCHREALTIME" \
        --annotation="summary=\"Alerts from $(hostname) reach you. Nothing is wrong.\"" \
        --start="$(date -u +%FT%TZ)" --end="$(date -u -d '1 minute' +%FT%TZ)"
    for integration in "${integrations[@]}"; do
        wait_until 45 "the test alert is delivered by $integration. Check that receiver's settings in $settings_file" \
            has_delivered "$integration" "${delivered_before[$integration]}" "$since"
        echo "The test alert was delivered by $integration. Check that it has reached a person."
    done
}

# For an installation that exists. A new one is refused.
warn_of_email_alone() {
    if can_lose_emails && grep -qsx "WEBHOOK_ADDRESS=''" "$alerts_file"; then
        echo "Warning: alerts go only by email, which can be lost unnoticed on Debian $debian_version." \
            "Set ALERT_WEBHOOK_URL in $settings_file, and run install." >&2
    fi
}

# Replacing its command would silently end that Prometheus's own alerts.
refuse_other_prometheus() {
    local package
    for package in prometheus prometheus-alertmanager; do
        if [ ! -e /etc/systemd/system/$package.service.d/holdfast.conf ] &&
            [[ $(dpkg --verify $package 2>/dev/null) == *' c /etc/'* ]]; then
            fail "cannot set up alerts: this machine's $package has a configuration of its own." \
                "Remove it with \`apt-get purge $package\`, and run $verb again."
        fi
    done
}

# override_command PROGRAM ARGUMENT...: for the unit of that name.
override_command() {
    write_file "/etc/systemd/system/$1.service.d/holdfast.conf" 644 <<END
# Written by holdfast-machine. The program asks for no password, so it must stay on the loopback address.
[Service]
ExecStart=
ExecStart=/usr/bin/$*
END
}

# start_monitor PROGRAM ADDRESS: restarts it only if it runs another command than its unit's. A restart would
# begin the rules' delays again, and make Alertmanager forget what is firing.
start_monitor() {
    local process command=
    systemctl enable --quiet "$1"
    process=$(systemctl show --property=MainPID --value "$1")
    [ "$process" = 0 ] || command=$(tr '\0' ' ' < "/proc/$process/cmdline")
    if [ -z "$command" ] || ! grep -qxF "ExecStart=${command% }" "/etc/systemd/system/$1.service.d/holdfast.conf"; then
        limited 300 systemctl restart "$1"
    fi
    wait_until 300 "$1 is ready (journalctl -u $1)" fetch_local "$2/-/ready"
}

load_rules() {
    local since=$EPOCHSECONDS
    promtool check config $monitoring_dir/prometheus.yml > /dev/null
    start_monitor prometheus $prometheus_address
    systemctl reload prometheus
    wait_until 300 "Prometheus has loaded the rules (journalctl -u prometheus)" has_loaded_rules "$since"
}

# Without an address, an alert names the page's path in the repository: its reader cannot open a file on this machine.
print_runbook_address() {
    local address
    # An upgrade reads no settings, and keeps the address in use.
    address=${RUNBOOK_URL-$(grep -soP '^ *holdfast_runbook: \Khttps?://.*' $monitoring_dir/prometheus.yml || true)}
    echo "${address:-docs/runbook.md}"
}

print_prometheus_file() {
    runbook=$(print_runbook_address) awk '
        /^ *holdfast_runbook:/ { sub(/:.*/, ": "); $0 = $0 ENVIRON["runbook"] }
        { print }' "$deploy_dir/monitoring/prometheus-host.yml"
}

write_prometheus_files() {
    local configuration
    configuration=$(print_prometheus_file)
    install -d -m 755 /etc/prometheus $monitoring_dir
    rsync --recursive --delete --fsync --perms --chmod=D755,F644 "$deploy_dir/monitoring/alerts/" $monitoring_dir/alerts/
    write_file $monitoring_dir/prometheus.yml 644 <<< "$configuration"
}

yaml_string() { printf "'%s'" "${1//\'/\'\'}"; }

# print_receiver NAME SEND_RESOLVED
print_receiver() {
    echo "  - name: $1"
    [ -z "$ALERT_WEBHOOK_URL" ] || cat <<END
    webhook_configs:
      - url: $(yaml_string "$ALERT_WEBHOOK_URL")
        send_resolved: $2
END
    [ -z "$SMTP_RELAY" ] || cat <<END
    email_configs:
      - to: $(yaml_string "$ALERT_EMAIL_TO")
        from: $(yaml_string "$ALERT_EMAIL_FROM")
        smarthost: $(yaml_string "$SMTP_RELAY")
        hello: $(yaml_string "$(read_api_host)")
        auth_username: $(yaml_string "$SMTP_USER")
        auth_password: $(yaml_string "$SMTP_PASSWORD")
        # This demands STARTTLS. Port 465 is encrypted from the start, and does not offer it.
        require_tls: $([[ $SMTP_RELAY == *:465 ]] && echo false || echo true)
        send_resolved: $2
END
}

print_alertmanager_file() {
    cat <<END
# Written by holdfast-machine from $settings_file. Edits are lost.
route:
  receiver: people
  group_by: [alertname]
  group_wait: 30s
  repeat_interval: 12h
  routes:
    # holdfast-backup looks for this alert before it sends the machine's heartbeat.
    - matchers: ['alertname="HoldfastHeartbeat"']
      receiver: nobody
    - matchers: ['alertname="HoldfastTestAlert"']
      receiver: test
      group_by: [alertname, test]
      group_wait: 0s
    - matchers: ['severity="critical"']
      group_wait: 10s
      repeat_interval: 1h

receivers:
  - name: nobody
END
    print_receiver people true
    print_receiver test false
}

write_alertmanager_file() {
    local verdict
    print_alertmanager_file | write_file $monitoring_dir/alertmanager.new 640 prometheus
    # The file in use stays if Alertmanager would refuse the new one.
    verdict=$(amtool check-config $monitoring_dir/alertmanager.new 2>&1) ||
        fail "Alertmanager refuses the receivers in $settings_file: ${verdict%%$'\n'*}. Correct them, and run $verb again."
    mv -f $monitoring_dir/alertmanager.new $monitoring_dir/alertmanager.yml
}

# The plugin listens on every address unless RabbitMQ has read this setting at its start.
enable_broker_metrics() {
    write_file /etc/rabbitmq/conf.d/holdfast-metrics.conf 644 <<< "prometheus.tcp.ip = ${broker_metrics_address%:*}"
    # A machine that was set up by hand lacks this. The syslog client opens a UDP port, even if it is not used.
    [ -e /etc/rabbitmq/advanced.config ] ||
        write_file /etc/rabbitmq/advanced.config 644 <<< '[{syslog, [{protocol, {rfc3164, udp, [{ip, {127,0,0,1}}]}}]}].'
    limited 300 rabbitmq-plugins --quiet enable --offline rabbitmq_prometheus > /dev/null
    has_broker_metrics || limited 600 systemctl restart rabbitmq-server
    wait_until 120 "RabbitMQ serves its metrics at $broker_metrics_address only" has_broker_metrics
}

has_broker_metrics() {
    [ "$(ss -Hltn "sport = :${broker_metrics_address#*:}" | awk '{ print $4 }')" = $broker_metrics_address ]
}

# DOMAIN may be stale, since only the first installation reads it.
read_api_host() {
    awk '/^[^ \t#]+.*{$/ { host = $1 } /reverse_proxy.*:8470/ { print host; exit }' /etc/caddy/Caddyfile | grep -oP -m1 '[\w-]+(\.[\w-]+)+' ||
        fail "/etc/caddy/Caddyfile has no site that leads to the API's port, 8470. Put it back, and run $verb again."
}

# Prints the HOST:PORT of a URL.
read_url_address() {
    local address=${1#*://}
    address=${address%%[/?#]*}
    address=${address##*@}
    if [[ $address =~ :[0-9]+$ ]]; then
        echo "$address"
    elif [[ $1 == https:* ]]; then
        echo "$address:443"
    else
        echo "$address:80"
    fi
}

write_alerts_file() {
    local api_host webhook_address=
    api_host=$(read_api_host)
    [ -z "$ALERT_WEBHOOK_URL" ] || webhook_address=$(read_url_address "$ALERT_WEBHOOK_URL")
    write_file "$alerts_file" 600 <<END
# Written by holdfast-machine. holdfast-backup checks these before each heartbeat.
API_HOST=${api_host@Q}
WEBHOOK_ADDRESS=${webhook_address@Q}
RELAY_ADDRESS=${SMTP_RELAY@Q}
END
}

# fetch_local ADDRESS/PATH [OPTION OF curl]...
fetch_local() { curl -fsS -m 30 --noproxy '*' "http://$1" "${@:2}"; }

has_heartbeat_alert() {
    [[ $(fetch_local "$alertmanager_address/api/v2/alerts?filter=alertname=HoldfastHeartbeat") == *HoldfastHeartbeat* ]]
}

# has_loaded_rules SINCE, in seconds since 1970
has_loaded_rules() {
    fetch_local $prometheus_address/metrics | awk -v since="$1" '
        /^prometheus_config_last_reload_success_timestamp_seconds / { loaded_at = $2 }
        END { exit loaded_at < since }'
}

# count_deliveries INTEGRATION: the notifications that webhook or email has accepted since Alertmanager's start.
count_deliveries() {
    fetch_local $alertmanager_address/metrics | awk -v label="integration=\"$1\"" '
        /^alertmanager_notification_requests_total/ && index($1, label) { delivered += $2 }
        /^alertmanager_notification_requests_failed_total/ && index($1, label) { delivered -= $2 }
        END { printf "%.0f", delivered }'
}

# has_delivered INTEGRATION COUNT SINCE: prints Alertmanager's last error unless the count has grown.
has_delivered() {
    [ "$(count_deliveries "$1")" -gt "$2" ] && return
    journalctl --unit=prometheus-alertmanager --since="@$3" --output=cat | grep -F "$1[0]" | tail -1
    return 1
}
