#!/usr/bin/env bash
# Usage: withdrawal-continue.sh ARCHIVE MACHINE-ARGUMENT...
#
# Starts the machine that withdrawal-save.sh has archived. A withdrawal is no verdict, so the current
# dona ship must not report the version as rejected.
set -euo pipefail
cp "$1" archive.tar.gz
shift
. "${0%/*}/machine.sh"
tar --no-same-owner -xpzf archive.tar.gz -C /

expect_withdrawn() {
  local status
  status=$(dona rollout status web --json)
  [[ $status = *'"cause":"CAUSE_WITHDRAWN"'* ]] || fail "the rollout does not read as withdrawn: $status"
  ! dona ship web /srv/builds/slow --variant slow --max-wait 90s >log 2>&1 || fail "the withdrawn version serves"
  grep "aborted by a later command" log || fail "dona ship does not report a withdrawal: $(cat log)"
}

echo "== Open the store"
install_package current
dona-host operator /var/lib/dona
dona setup web
systemctl start web@stable.service
await_response stable http://127.0.0.1:8080
expect_withdrawn

echo "== Restore its backup"
systemctl stop dona-host.service
mv /var/lib/dona/data/store.db store.db.old
dona store restore /srv/backup.db --data-dir /var/lib/dona/data
systemctl start dona-host.service
expect_withdrawn

if [ -e /srv/builds/stable/check ]; then
  echo "== Change a setting, which the saved test command must reject"
  dona store release
  echo FAULT=1 >fault.env
  ! dona ship web --env-file fault.env --max-wait 90s >log 2>&1 || fail "a version that fails its test serves"
  grep "has its page" log || fail "the saved test has not stopped the version: $(cat log)"
fi
