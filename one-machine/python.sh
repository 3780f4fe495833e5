# The Python of Holdfast's environments: one that the machine has, or else conda-forge's.
# shellcheck shell=bash disable=SC2154

# Each minor version has a link here to its current build, such as 3.15 -> 3.15-20270109T120000Z. Environments use
# the link, so an update changes no build that is in use, and a newer minor version leaves the older one to a rollback.
python_root=/opt/holdfast-python
system_pythons=(/usr/bin/python3 /usr/{,local/}bin/python3.[0-9][0-9])
# The second is where its installer puts it.
micromamba_paths=(micromamba /root/.local/bin/micromamba)

# oldest_python_for COMMIT: prints a version, such as 3.15.
oldest_python_for() { in_clone show "$1:pyproject.toml" | sed -n 's/^requires-python = ">=\(.*\)"$/\1/p'; }

# as_nobody PROGRAM...: the processes' accounts have no more rights.
as_nobody() { runuser -u nobody -- "$@"; }

# find_python VERSION: prints a Python of that version or a newer one, which every account can run.
find_python() {
    local path
    for path in "$python_root/$1/bin/python3" "${system_pythons[@]}" "$python_root"/3.[0-9][0-9]/bin/python3; do
        if as_nobody "$path" -I -c "import sys; sys.exit(sys.version_info < (${1/./, }))" 2>/dev/null; then
            echo "$path"
            return
        fi
    done
    return 1
}

find_micromamba() { command -v "${micromamba_paths[@]}" | head -n 1 | grep .; }

# require_micromamba PURPOSE
require_micromamba() {
    find_micromamba > /dev/null ||
        fail "$verb needs micromamba $1. Put it into /usr/local/bin, as docs/reference/systems.md#python says, and run $verb again."
}

# require_python COMMIT: changes nothing.
require_python() {
    local version
    version=$(oldest_python_for "$1")
    find_python "$version" > /dev/null || require_micromamba "to install Python $version, which this machine lacks"
}

# provide_python COMMIT: prints the Python for that commit, after installing it if there is none.
provide_python() {
    local version build
    require_python "$1"
    version=$(oldest_python_for "$1")
    if ! find_python "$version" > /dev/null; then
        build=$(build_python "$version")
        switch_python "$version" "$build"
    fi
    find_python "$version" || fail "the Python in $python_root/$version does not run for other accounts than root."
}

# build_python VERSION: installs its newest release into a new folder, and prints that.
build_python() {
    local build micromamba downloads=$progress_root/conda
    build=$python_root/$1-$(date -u +%Y%m%dT%H%M%S.%NZ)
    micromamba=$(find_micromamba)
    echo "Installing Python $1 from conda-forge into $build" >&2
    install -d -m 700 "$progress_root"
    if ! limited 3600 "$micromamba" create --yes --quiet --always-copy --root-prefix "$downloads" --prefix "$build" \
        --override-channels --channel conda-forge "python=$1" >&2; then
        rm -rf "$build" "$downloads"
        fail "micromamba could not install Python $1; its error is above. Check that this machine reaches conda-forge."
    fi
    rm -rf "$downloads"
    # Debian updates these authorities, and the administrator adds a company's own there.
    ln -sf /etc/ssl/certs/ca-certificates.crt "$build/ssl/cert.pem"
    echo "$build"
}

# switch_python VERSION BUILD: atomically and durably.
switch_python() {
    sync --file-system "$2"
    ln -sfn "${2##*/}" "$python_root/.next"
    mv -fT "$python_root/.next" "$python_root/$1"
    sync "$python_root"
}
