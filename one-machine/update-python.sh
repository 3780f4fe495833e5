# holdfast-machine update-python: updates the Pythons that this script has installed, with their OpenSSL.
# It restarts nothing. Each step is safe to repeat, so it records no progress.
# shellcheck shell=bash disable=SC2154

environments_dir=/opt/holdfast

main() {
    require_no_arguments "$@"
    require_installation
    local link
    for link in "$python_root"/3.[0-9][0-9]; do
        if [ -n "$(list_environments_of "${link##*/}")" ]; then
            update_python "${link##*/}"
        fi
    done
    delete_unused_builds
    if [[ $(readlink -f "$venv/bin/python") != "$python_root"/* ]]; then
        echo "Holdfast runs on $(readlink -f "$venv/bin/python"), which this script has not installed." \
            "Update that one as you installed it."
    fi
}

# list_environments_of VERSION: the running release's, and the one that a rollback would use.
list_environments_of() {
    { grep -lsxF "home = $python_root/$1/bin" "$environments_dir"/*/pyvenv.cfg || true; } | sed 's,/pyvenv.cfg$,,'
}

update_python() {
    local build environment
    require_micromamba "to update Python $1"
    show "Updating Python $1"
    build=$(build_python "$1")
    for environment in $(list_environments_of "$1"); do
        # An interrupted upgrade may have left one without Holdfast.
        [ -x "$environment/bin/holdfast" ] || continue
        as_nobody env "PYTHONPATH=$environment/lib/python$1/site-packages" "$build/bin/python3" -m holdfast --version > /dev/null ||
            fail "$environment does not start on $build, so it keeps its Python. The error is above."
    done
    switch_python "$1" "$build"
    echo "Holdfast uses $("$build/bin/python3" --version) from the next reboot on."
    # shellcheck disable=SC2034
    current_step=
}

# A running process still reads its build's certificate authorities.
delete_unused_builds() {
    local build used
    used=$(readlink -f "$python_root"/3.[0-9][0-9] /proc/[0-9]*/exe 2>/dev/null || true)
    for build in "$python_root"/3.*-*; do
        [[ $used == *"$build"* ]] || rm -rf "$build"
    done
}
