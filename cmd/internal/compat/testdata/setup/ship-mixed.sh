#!/usr/bin/env bash
# Usage: ship-mixed.sh CLI HOST MACHINE-ARGUMENT...
#
# Runs the dona ship of one package against the host of another, in the cases that depend on a cause.
set -euo pipefail
cli=$PWD/$1/bin/dona host=$2
shift 2
. "${0%/*}/machine.sh"

# build LABEL COMMAND
build() {
  mkdir -p "/srv/builds/$1"
  printf '#!/bin/sh\n%s\n' "$2" >"/srv/builds/$1/serve"
  chmod +x "/srv/builds/$1/serve"
}

# expect_exit CODE LABEL ARGUMENT... ships a build under the name of its label.
expect_exit() {
  local code=0 log
  log=$(mktemp "$work/log.XXXXXX")
  "$cli" ship web "/srv/builds/$2" --variant "$2" "${@:3}" >"$log" 2>&1 || code=$?
  [ "$code" = "$1" ] || fail "dona ship ${*:2} exited with $code, want $1: $(cat "$log")"
}

# await TEXT waits until the status has that text.
await() {
  local deadline=$((SECONDS + 90)) status
  until status=$(dona status web) && [[ $status = *"$1"* ]]; do
    ((SECONDS < deadline)) || fail "the status lacks '$1': $status"
    sleep 0.2
  done
}

build crash 'exit 3'
build stable 'exec site -variant stable'
build slow 'exec sleep infinity'

# The systemctl script passes no sockets.
mkdir -p /etc/systemd/system/dona-proxy.service.d
echo 'ExecStart=/usr/bin/dona proxy --listen 127.0.0.1:8080 $PROXY_ARGS' >/etc/systemd/system/dona-proxy.service.d/listen.conf

install_package "$host"
dona setup web --listen 127.0.0.1:8080 --health /up -- ./serve

echo "== A first version that crashes is stopped"
expect_exit 1 crash
! systemctl is-active web@crash.service || fail "the crashed version still runs"
[ ! -L /etc/systemd/system/multi-user.target.wants/web@crash.service ] || fail "the crashed version is still enabled"
expect_exit 0 stable

echo "== A later command withdraws a rollout"
expect_exit 7 slow &
await "stable -> slow"
expect_exit 0 stable
wait $!

echo "== That is no verdict, so the version is not reported as rejected"
if "$cli" ship web /srv/builds/slow --variant slow >log 2>&1 || ! grep -q "aborted by a later command" log; then fail "$(cat log)"; fi
