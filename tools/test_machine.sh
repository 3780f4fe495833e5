#!/usr/bin/env bash
# Makes a Debian root for `make test-systemd`, `test-one-machine`, `test-compose` and `test-kubernetes`:
# tools/test_machine.sh FOLDER 12|13
#
# It has systemd, the packages of docs/operate/one-machine.md, the wheels of Holdfast's dependencies in /wheels, and
# conda-forge's Pythons in /conda-packages, because the booted machine has no network. Debian 12 also has Docker.
# Nothing of Holdfast is installed. Needs root, debootstrap and micromamba.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$(realpath -m "${1:?usage: tools/test_machine.sh FOLDER 12|13}")

fail() { printf 'test machine: %s\n' "$*" >&2; exit 1; }
case ${2:-} in
    12)
        suite=bookworm
        container_packages="docker.io iptables containernetworking-plugins dnsmasq-base"
        container_units="docker.service docker.socket containerd"
        ;;
    13) suite=trixie container_packages="" container_units="" ;;
    *) fail "name the version of Debian after the folder: 12 or 13" ;;
esac
[ "$(id -u)" = 0 ] || fail "needs root"
command -v debootstrap >/dev/null || fail "needs debootstrap (Debian package debootstrap)"
command -v systemd-nspawn >/dev/null || fail "needs systemd-nspawn (Debian package systemd-container)"

inside() {
    unshare --mount --pid --fork --mount-proc="$root/proc" chroot "$root" env -i LANG=C.UTF-8 \
        PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive PIP_CERT=/etc/ssl/certs/ca-certificates.crt \
        sh -ec "$1"
}

if [ ! -e "$root/bootstrapped" ]; then
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | awk '/\/debian\/?$/ && !found++')
    [ -n "$mirror" ] || fail "this machine's apt names no mirror of Debian"
    mkdir -p "$root"
    debootstrap --variant=minbase --include=ca-certificates "$suite" "$root" "$mirror"
    # Reuse this machine's package index configuration.
    for file in /etc/resolv.conf /etc/pip.conf /etc/apt/apt.conf.d/99* /usr/local/share/ca-certificates/*.crt; do
        if [ -f "$file" ]; then install -D -m 644 "$file" "$root$file"; fi
    done
    inside update-ca-certificates
    # Packages must not start their services outside the booted machine.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
    touch "$root/bootstrapped"
fi

if ! cmp -s requirements/production.lock "$root/wheels/production.lock" || ! cmp -s tools/test_machine.sh "$root/made-by"; then
    install -m 644 requirements/production.lock "$root/tmp/"
    # The tests upgrade from releases 0.10.1 and 0.12.0, which run on Debian's own Python, and from 0.13.0 on 3.14.
    for commit in 949f66c3 e79a9680; do git show "$commit:requirements/production.lock" > "$root/tmp/earlier-$commit.lock"; done
    git show 9018cf13:requirements/production.lock > "$root/tmp/previous.lock"
    # The last one stays installed.
    for version in 3.14 3.15; do CONDA_PKGS_DIRS=$root/conda-packages tools/add_python.sh "$root" $version; done
    rm "$root/usr/local/bin/python3.14"
    install "$(command -v micromamba)" "$root/usr/local/bin/"
    printf 'offline: true\npkgs_dirs: [/conda-packages]\n' > "$root/root/.condarc"
    inside "
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends systemd systemd-sysv dbus python3-venv python-is-python3 \
            postgresql rabbitmq-server prometheus gpg gpg-agent curl iproute2 procps pgbackrest caddy age rsync git \
            sudo nfs-common prometheus-alertmanager nftables locales openssh-server $container_packages
        apt-get clean
        # The script installs this one as its last step.
        apt-get install -y -qq --no-install-recommends --download-only unattended-upgrades
        systemctl disable prometheus prometheus-alertmanager rabbitmq-server postgresql caddy ssh $container_units
        /usr/local/bin/python3.15 -m venv /tmp/venv
        /tmp/venv/bin/pip download --quiet --require-hashes --no-deps -r /tmp/production.lock --dest /wheels
        /tmp/venv/bin/pip download --quiet --require-hashes --no-deps --python-version 3.14 -r /tmp/previous.lock --dest /wheels
        /tmp/venv/bin/pip download --quiet hatchling --dest /wheels
        python3 -m venv --clear /tmp/venv
        for lock in /tmp/earlier-*.lock; do
            /tmp/venv/bin/pip download --quiet --require-hashes --no-deps -r \$lock --dest /wheels
        done
        rm -r /tmp/venv /tmp/earlier-*.lock /tmp/previous.lock
        mv /tmp/production.lock /wheels/"
    cp tools/test_machine.sh "$root/made-by"
fi
