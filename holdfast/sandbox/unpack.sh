#!/usr/bin/env bash
# Provides RabbitMQ and PostgreSQL without root: downloads Debian's packages, verifies them as apt does, and
# unpacks them into a user's folder. Nothing is installed, configured or started.
#
#   holdfast/sandbox/unpack.sh FOLDER PACKAGE…     FOLDER stands for `/`; called by setup.sh and programs.py
set -euo pipefail

root=${1:?usage: unpack.sh FOLDER PACKAGE…}
shift
cache=$(dirname "$root")
lists=$cache/apt

fail() { printf 'unpack: %s\n' "$*" >&2; exit 1; }

# Packages that a private server does not need: accounts, log rotation, system certificates, a JIT compiler.
unneeded='adduser|cron.*|libllvm.*|llvm.*|locales|logrotate|lsb-base|netbase|perl.*|libperl.*|libjson-perl|
postgresql|postgresql-common(-dev)?|postgresql-client-common|rabbitmq-common|socat|ssl-cert|sysvinit-utils|ucf|
libcommon-sense-perl|libjson-xs-perl|libtypes-serialiser-perl|libgdbm.*|debconf.*|passwd|systemd.*|init-system-helpers'
unneeded=${unneeded//[$'\n ']/}

mkdir -p "$lists/lists/partial" "$lists/archives/partial"
chmod 700 "$cache"
own=(-qq -o "Dir::State::Lists=$lists/lists" -o "Dir::Cache=$lists" -o Debug::NoLocking=1 -o Acquire::Retries=3
    -o APT::Sandbox::User= -o "APT::Get::List-Cleanup=false")

apt-get "${own[@]}" update >&2 || fail "the package lists can't be downloaded"
mapfile -t names < <(apt-get "${own[@]}" install --simulate --no-install-recommends "$@" |
    sed -n 's/^Inst \([^ ]*\).*/\1/p' | grep -vxE "$unneeded" | sort -u)
[ ${#names[@]} -gt 0 ] || fail "nothing to unpack for: $*"

(cd "$lists/archives" && apt-get "${own[@]}" download "${names[@]}" >&2) || fail "the packages can't be downloaded"

# All or nothing: an incomplete folder is discarded.
rm -rf "$root.new"
# Keep what is already unpacked: `make test-system` requests only what `make demo` did not.
if [ -d "$root" ]; then cp -a "$root" "$root.new"; else mkdir -p "$root.new"; fi
for package in "$lists"/archives/*.deb; do
    dpkg -x "$package" "$root.new"
done
# PostgreSQL's JIT compiler would want LLVM; sessions here turn it off anyway.
rm -rf "$root.new"/usr/lib/postgresql/*/lib/llvmjit* "$root.new"/usr/lib/postgresql/*/lib/bitcode
# Debian's `erl` hard-codes its folder and ignores ERL_ROOTDIR.
for program in "$root.new"/usr/lib/erlang/bin/erl "$root.new"/usr/lib/erlang/bin/start "$root.new"/usr/lib/erlang/erts-*/bin/erl; do
    if [ -f "$program" ] && [ ! -L "$program" ]; then
        sed -i "s#^\( *\)ROOTDIR=.*#\1ROOTDIR=\"$root/usr/lib/erlang\"#" "$program"
    fi
done
rm -rf "$root"
mv "$root.new" "$root"
rm -rf "$lists/archives"
printf '%s\n' "${names[@]}" >>"$cache/unpacked-packages"
