# Has the relays check the API as the heartbeat does: on loopback, with the name's certificate and no proxy.
# See docs/operate/monitoring.md#check-the-api. Needs alerts.sh.
# shellcheck shell=bash disable=SC2154

relay_file=$config_dir/relay.env

# An empty value counts too: it keeps the check off.
has_api_check_setting() { grep -qs '^\s*\(export \+\)\?HOLDFAST_API_CHECK_URL=' "$config_dir/settings.env" "$relay_file"; }

set_api_check() {
    local api_host other_lines=
    ! has_api_check_setting || return 0
    api_host=$(read_api_host)
    [ ! -e "$relay_file" ] || other_lines=$(cat "$relay_file")$'\n'
    write_file "$relay_file" 600 <<< "${other_lines}HOLDFAST_API_CHECK_URL='https://$api_host/?address=127.0.0.1'"
}
