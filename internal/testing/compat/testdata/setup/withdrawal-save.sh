#!/usr/bin/env bash
# Usage: withdrawal-save.sh ARCHIVE MACHINE-ARGUMENT...
#
# Has a released dona ship withdraw the rollout of the version slow, and archives the machine with a
# backup of its store for withdrawal-continue.sh. The stable version has a test, which fails if FAULT is set.
set -euo pipefail
exec 4<"${1%/*}"
archive=/proc/self/fd/4/${1##*/} # its directory may be covered next
shift
. "${0%/*}/machine.sh"

# build VERSION COMMAND
build() {
  mkdir -p "/srv/builds/$1"
  printf '#!/bin/sh\n%s\n' "$2" >"/srv/builds/$1/serve"
  chmod +x "/srv/builds/$1/serve"
}

build stable 'exec site -variant "stable$FAULT"'
cat >/srv/builds/stable/check <<'END'
failure='<failure message="wrong page"/>'
if [ "$(curl -fsS --noproxy '*' "$1")" = stable ]; then failure=; fi
echo "<testsuite name='site'><testcase name='has its page'>$failure</testcase></testsuite>" >"$2"
END
build slow 'exec sleep infinity'
listen_without_socket
install_package released
dona setup web --listen 127.0.0.1:8080 --health /up -- ./serve
dona ship web /srv/builds/stable --variant stable --test 'sh check {url} {report}'

dona ship web /srv/builds/slow --variant slow &
until [[ $(dona status web) = *"stable -> slow"* ]]; do sleep 0.2; done
dona ship web /srv/builds/stable --variant stable
code=0
wait $! || code=$?
[ $code = 7 ] || fail "the withdrawn dona ship exited with $code, want 7"

while systemctl is-active web@slow.service; do sleep 0.2; done
dona store backup /srv/backup.db
archive_machine web@stable
cp archive.tar.gz "$archive"
