#!/usr/bin/env bash
# Usage: ship-continue.sh ARCHIVE HAS-WORKER MACHINE-ARGUMENT...
#
# Starts the machine that ship-save.sh has archived, and continues with the current dona ship.
set -euo pipefail
cp "$1" archive.tar.gz
has_worker=$2
shift 2
. "${0%/*}/machine.sh"
tar --no-same-owner -xpzf archive.tar.gz -C /

name() { cat "/srv/names/$1"; }
expect_site() { await_response "$1" http://127.0.0.1:8080; }
has_image() { docker image inspect "sha256:$1" >/dev/null 2>&1; }

# ship ARGUMENT... prints the result, and fails on a warning about a version's records.
ship() {
  dona ship web --json "$@" >result 2>progress || fail "dona ship $*: $(cat progress result)"
  ! grep 'has changed\|another name\|cannot delete' progress >&2 || fail "dona ship $* warns"
  tail -n 1 result
}

# expect_result PATTERN ARGUMENT... ships, and compares the result.
expect_result() {
  local result
  result=$(ship "${@:2}")
  # shellcheck disable=SC2053
  [[ $result = $1 ]] || fail "dona ship ${*:2} printed $result, want $1"
}

# expect_installed LABEL... requires all parts of those saved versions, and none of the others.
expect_installed() {
  local label part want
  for label in $(ls /srv/names); do
    want=false
    if [[ " $* " = *" $label "* ]]; then want=true; fi
    for part in /srv/web/NAME /etc/dona/web@NAME.env /etc/dona/ship/web/versions/NAME; do
      part=${part/NAME/$(name "$label")}
      if [ -e "$part" ]; then $want || fail "$part of $label remains"; else ! $want || fail "$part of $label is lost"; fi
    done
  done
}

# expect_uploads requires that the stable version sees the saved data.
expect_uploads() {
  local got
  if ! $has_worker; then return; fi
  got=$(dona exec web -- cat media/uploads/{seed,photo})
  [ "$got" = $'seed of second\nphoto' ] || fail "the persistent path has: $got"
}

echo "== Start the enabled version with the current programs"
install_package current
dona-host operator /var/lib/dona
if $has_worker; then
  echo "no job since the upgrade" >>/srv/web/.persist/media+uploads/jobs
  grep -x 'TimeoutStopSec=.*' /etc/systemd/system/dona-worker-web@.service >stop-timeout
fi
dona setup web
for link in /etc/systemd/system/multi-user.target.wants/web@*; do systemctl start "${link##*/}"; done
expect_site "third hello"
dona store check
[ "$(dona status web --stable)" = "$(name third)" ] || fail "the stable version has changed"
dona rollout list web >rollouts
for label in first image second third undone; do
  grep -qF "$(name $label)" rollouts || fail "the rollouts lack $label: $(cat rollouts)"
done
expect_uploads
if $has_worker; then
  await_job "third hello: new mail"
  grep -x 'TimeoutStopSec=.*' /etc/systemd/system/dona-worker-web@.service | diff stop-timeout - || fail "the worker's stop timeout has changed"
fi

echo "== Repeat the releases"
expect_result "*\"variant\":\"$(name third)\",\"result\":\"serving\"}" /srv/builds/third --before 'echo ran >>/srv/migrations' --max-wait 90s
[ "$(cat /srv/migrations)" = ran ] || fail "the migration has run again"
! dona ship web /srv/builds/undone --max-wait 90s 2>progress || fail "a rejected version serves"
grep -F "$(name undone) was rejected before" progress || fail "the verdict is lost: $(cat progress)"
expect_installed old-image first image second third undone

echo "== Ship two more versions, each of which prunes the oldest"
cp -a /srv/builds/third fourth
echo fourth >fourth/static/page
expect_result "*\"pruned\":\[\"$(name old-image)\"\]*" fourth --skip-checks test --no-fallback
expect_site "fourth hello"
! has_image old-image || fail "the image of a pruned version remains"
has_image image || fail "the image of an installed version is lost"
if $has_worker; then
  await_job "fourth hello: new mail"
  dona setup web --worker none # or each further release would wait for it
fi
echo GREETING=welcome >new.env
expect_result "*\"pruned\":\[\"$(name first)\"\]*" --env-file new.env --skip-checks test --no-fallback
expect_site "fourth welcome"
expect_installed image second third undone
expect_uploads

echo "== Go back to a directory, and to an image that has been deleted"
ship --back="$(name second)"
expect_site "second good day"
expect_uploads
dona setup web --engine docker
docker rmi "dona/web:$(name image)"
docker rmi sha256:image
ship --back="$(name image)"
if [ -e /var/lib/docker/volume ]; then
  expect_site "image hi kept" # written while the pruned image served
else
  expect_site "image hi"
fi
dona store check
