#!/usr/bin/env bash
# Usage: ship-save.sh ARCHIVE MACHINE-ARGUMENT...
#
# Ships six versions with the released programs, and archives the machine for ship-continue.sh.
# Five are promoted, which is as many as dona ship keeps. The archive also has the shipped
# directories in /srv/builds, and each version's name in /srv/names. The site
# gets a persistent path and a worker before the fourth version. The images share a VOLUME.
set -euo pipefail
exec 4<"${1%/*}"
archive=/proc/self/fd/4/${1##*/} # its directory may be covered next
shift
. "${0%/*}/machine.sh"
mkdir /srv/{builds,names}

# ship LABEL ARGUMENT...
ship() {
  dona ship web "${@:2}" --skip-checks test --no-fallback
  dona status web --stable >"/srv/names/$1"
}

for label in first second third undone; do
  mkdir -p /srv/builds/$label/static
  printf '#!/bin/sh\nexec site -variant "$(cat page) $GREETING"\n' >/srv/builds/$label/serve
  chmod +x /srv/builds/$label/serve
  echo $label >/srv/builds/$label/static/page
  ln -s static/page /srv/builds/$label/page
  mkdir -p /srv/builds/$label/media/uploads
  echo "seed of $label" >/srv/builds/$label/media/uploads/seed
  printf '#!/bin/sh\necho "$(cat page) $GREETING: $1" >>media/uploads/jobs\nexec sleep infinity\n' >/srv/builds/$label/work
  chmod +x /srv/builds/$label/work
done

mkdir /var/lib/docker
touch /var/lib/docker/volume
listen_without_socket
install_package released
dona setup web --listen 127.0.0.1:8080 --health /up -- ./serve
dona setup web --engine docker
ship old-image --image registry.test/old-image --env-file <(echo GREETING=hi)
volume=$(echo /srv/web/.persist/*data)
echo kept >"$volume/note"
dona setup web --engine none
ship first /srv/builds/first
dona setup web --engine docker
ship image --image registry.test/image
await_response "image hi kept" http://127.0.0.1:8080
dona setup web --engine none
dona setup web --persist media/uploads --worker 'queue=./work "new mail"' --worker-stop-timeout 20s
ship second /srv/builds/second --env-file <(echo 'GREETING="good day"')
ship undone /srv/builds/undone --env-file <(echo GREETING=hello)
dona ship web --back
ship third /srv/builds/third --env-file <(echo GREETING=hello) --before 'echo ran >>/srv/migrations'
await_response "third hello" http://127.0.0.1:8080
while systemctl is-active "web@$(cat /srv/names/undone).service"; do sleep 0.2; done
await_job "third hello: new mail"
dona exec web -- sh -c 'echo photo >media/uploads/photo'
systemctl stop dona-worker-web@queue.service

archive_machine "web@$(cat /srv/names/third)"
cp archive.tar.gz "$archive"
