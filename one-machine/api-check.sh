# Has the relays check the API as the heartbeat does: on loopback, with the name's certificate and no proxy.
# See docs/reference/interruptions.md#check-the-api. Needs alerts.sh.
# shellcheck shell=bash disable=SC2154

relay_file=$config_dir/relay.env

# An empty value counts too: it keeps the check off.
has_api_check_setting() { grep -qs '^\s*\(export \+\)\?HOLDFAST_API_CHECK_URL=' "$config_dir/settings.env" "$relay_file"; }

set_api_check() {
    local api_host other_lines
    ! has_api_check_setting || return 0
    api_host=$(read_api_host)
    other_lines=$(cat "$relay_file")
    write_file "$relay_file" 600 <<< "$other_lines"$'\n'"HOLDFAST_API_CHECK_URL='https://$api_host/?address=127.0.0.1'"
}

api_check_passes() {
    local api_host answer
    api_host=$(read_api_host 2>/dev/null) || return
    answer=$(curl -fsS -m 5 --retry 2 --retry-all-errors --noproxy '*' --resolve "$api_host:443:127.0.0.1" "https://$api_host/v1/keys") || return
    [[ $answer == '{"keys":'* ]]
}

# On a machine in use, a check that cannot pass would stop every release.
set_api_check_if_it_passes() {
    ! has_api_check_setting || return 0
    if api_check_passes; then
        set_api_check
    else
        echo "The API does not answer through Caddy on 127.0.0.1, so HOLDFAST_API_CHECK_URL stays unset," \
            "and operators must pause releases while the API is down. Once it answers, run upgrade again."
    fi
}
