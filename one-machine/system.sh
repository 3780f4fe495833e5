# The supported systems, and what differs between them.
# shellcheck shell=bash disable=SC2034,SC2154

# The PostgreSQL of each version of Debian. Its other servers have no version in their names and paths.
declare -A postgres_versions=([12]=15 [13]=17)
os_release=/etc/os-release
clusters_config_dir=/etc/postgresql

# Sets `debian_version`, `postgres_version` and the names of the cluster, or refuses the system.
select_system() {
    local system
    system=$(sed -n 's/^\(ID\|VERSION_ID\)=//p' "$os_release" | tr -d '"' | LC_ALL=C sort -r | paste -sd ' ')
    debian_version=${system#debian }
    postgres_version=${postgres_versions[${debian_version:-unknown}]:-}
    [ -n "$postgres_version" ] ||
        fail "this system is $system, and $verb needs Debian 13, or Debian 12 for an installation that was made on it." \
            "Use a machine that has it."
    cluster_dir=/var/lib/postgresql/$postgres_version/main
    cluster_config_dir=$clusters_config_dir/$postgres_version/main
    cluster_log=/var/log/postgresql/postgresql-$postgres_version-main.log
    cluster_unit=postgresql@$postgres_version-main
}

# Debian 12's Alertmanager counts an email as delivered even if the relay rejects it after receiving the text.
can_lose_emails() { [ "$debian_version" = 12 ]; }

# find_debian_version POSTGRES_VERSION: prints nothing if no supported system has it.
find_debian_version() {
    local version
    for version in "${!postgres_versions[@]}"; do
        [ "${postgres_versions[$version]}" != "$1" ] || echo "$version"
    done
}

# The script would take the new system's empty cluster for Holdfast's.
refuse_upgraded_system() {
    local version
    for version in "${!postgres_versions[@]}"; do
        if [ "$version" -lt "$debian_version" ] && [ -d "$clusters_config_dir/${postgres_versions[$version]}/main" ]; then
            fail "this machine has the database of Debian $version, but was upgraded to Debian $debian_version." \
                "Restore it on an empty Debian $version: see docs/operate/one-machine.md#debian-12."
        fi
    done
}

# pgBackRest names each archive VERSION-NUMBER, and these names are not encrypted.
require_system_of_backup() {
    local archive backup_version needed_version
    archive=$(limited 60 find "$storage/database/archive/holdfast" -mindepth 1 -maxdepth 1 -type d -name '[0-9]*-[0-9]*' \
        -printf '%f\n' | sort -t - -k 2n | tail -1) || true
    [ -n "$archive" ] || fail "$storage has no archive of PostgreSQL's log, which a restore needs. Mount the old machine's storage there."
    backup_version=${archive%-*}
    [ "$backup_version" != "$postgres_version" ] || return 0
    needed_version=$(find_debian_version "$backup_version")
    [ -n "$needed_version" ] ||
        fail "the backup is of PostgreSQL $backup_version, which this script does not know. Check out the newest release in $source_dir."
    fail "the backup was made on Debian $needed_version, with PostgreSQL $backup_version, and this is Debian $debian_version." \
        "Nothing was changed. Run restore on an empty Debian $needed_version."
}
