#!/usr/bin/env bash
# Runs the demo and the tests, crashes included, from nothing on each supported system, in folders of its own, for `make matrix`.
#
#   tools/matrix.sh [SYSTEM…]      a SYSTEM is a suite of Debian, or SUITE:user for an ordinary user without root
#
# Needs root, debootstrap and micromamba. Systems run beside each other, as many as there are pairs of processors. What each printed
# lies in .local/matrix/SYSTEM.log; the results in docs/matrix.json, from which docs/reference/systems.md gets its table. It runs what is
# committed. MATRIX_STEPS="demo test" leaves out the long suites, and the table then says "not run" for them.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

systems=("$@")
if [ ${#systems[@]} -eq 0 ]; then systems=(bookworm trixie sid bookworm:user); fi
folder=$PWD/.local/matrix
steps=${MATRIX_STEPS:-demo test test-system}

fail() { printf 'matrix: %s\n' "$*" >&2; exit 1; }
for step in $steps; do
    case $step in demo | test | test-system) ;; *) fail "MATRIX_STEPS takes demo, test and test-system, not $step" ;; esac
done
[ "$(id -u)" = 0 ] || fail "needs root: it makes systems of their own and changes into them"
command -v debootstrap >/dev/null || fail "needs debootstrap (Debian package debootstrap)"
# The mounts below are private, and disappear with any remaining processes when this exits for any reason.
if [ -z "${MATRIX_APART:-}" ]; then
    MATRIX_APART=1 exec unshare --mount --pid --fork --kill-child --propagation private "$PWD/tools/matrix.sh" "${systems[@]}"
fi
trap 'exit 130' INT TERM
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | awk '/\/debian\/?$/ && !found++')
[ -n "$mirror" ] || fail "this machine's apt names no mirror of Debian"
mkdir -p "$folder"

root_of() { printf '%s/%s' "$folder" "${1/:/-}"; }

make_root() {
    local system=$1 root=$2 suite=${1%%:*} packages=ca-certificates,make,git
    if [ -e "$root/made" ]; then return; fi
    rm -rf --one-file-system "$root"
    debootstrap --variant=minbase --include="$packages" "$suite" "$root" "$mirror"
    # Reuse this machine's package index configuration inside the chroot.
    local file
    for file in /etc/resolv.conf /etc/pip.conf /etc/apt/apt.conf.d/99*; do
        if [ -f "$file" ]; then install -D -m 644 "$file" "$root$file"; fi
    done
    install -D -m 644 -t "$root/usr/local/share/ca-certificates" /usr/local/share/ca-certificates/*.crt 2>/dev/null || true
    chroot "$root" update-ca-certificates
    tools/add_python.sh "$root" "$(cat .python-version)"
    if [ "$system" != "$suite" ]; then chroot "$root" useradd --create-home dev; fi
    touch "$root/made"
}

inside() { # ROOT USER COMMAND
    local root=$1 user=$2 home=/root
    if [ "$user" != root ]; then home=/home/$user; fi
    chroot --userspec="$user" "$root" /usr/bin/env -i HOME="$home" USER="$user" LANG=C.UTF-8 \
        PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
        PIP_CERT=/etc/ssl/certs/ca-certificates.crt SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt \
        NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt PYTHONUNBUFFERED=1 \
        bash -c "cd '$home/holdfast' && $3"
}

run_system() {
    local system=$1 root user=root home step targets outcome
    root=$(root_of "$system")
    # The last line about a step counts, so a step that is never reached is reported too.
    for step in $steps; do printf 'matrix: %s did not end\n' "$step"; done
    make_root "$system" "$root"
    # An installer writes it, debootstrap does not.
    if [ ! -e "$root/etc/hosts" ]; then printf '127.0.0.1 localhost\n' >"$root/etc/hosts"; fi
    mount -t proc proc "$root/proc"
    mount -t sysfs sysfs "$root/sys"
    mount --rbind /dev "$root/dev"
    if [ "$system" != "${system%%:*}" ]; then user=dev; fi
    home=$root/root
    if [ "$user" != root ]; then home=$root/home/$user; fi
    rm -rf "$home/holdfast" "$home/.cache/holdfast"
    git clone --quiet --no-hardlinks "$PWD" "$home/holdfast"
    if [ "$user" != root ]; then chroot "$root" chown -R "$user" "/home/$user/holdfast"; fi
    for step in $steps; do
        outcome=passed
        targets=$step
        if [ "$step" = test-system ]; then targets='test-servers test-crashes test-install'; fi
        inside "$root" "$user" "make --keep-going $targets" || outcome=failed
        printf 'matrix: %s %s\n' "$step" "$outcome"
    done
    inside "$root" "$user" ".local/venv/bin/python -m holdfast.sandbox.programs versions" | sed 's/^/matrix: /'
}

at_once=$(($(nproc) / 2))
for system in "${systems[@]}"; do
    while [ "$(jobs -pr | wc -l)" -ge "$((at_once > 0 ? at_once : 1))" ]; do wait -n || true; done
    printf '%s: running, see .local/matrix/%s.log\n' "$system" "${system/:/-}"
    run_system "$system" >"$folder/${system/:/-}.log" 2>&1 &
done
wait || true
"$(tools/python.sh)" -m tools.matrix_table "$folder" "${systems[@]}"
