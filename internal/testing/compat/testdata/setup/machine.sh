# shellcheck shell=bash
# Usage: . machine.sh [NAME BIN SOURCE]...
#
# Makes an empty server, on which install_package NAME installs the programs in BIN and the units in
# SOURCE. Source it in an empty directory, as PID 1 of new user, mount and network namespaces: it
# covers /etc and other system directories.
set -euo pipefail
[ $$ = 1 ] || { echo "This script must run in private namespaces." >&2; exit 1; }
work=$PWD

fail() { echo "FAIL: $*" >&2; exit 1; }

# The arguments may be under the directories that are covered next.
while (($#)); do
  mkdir -p "$1/bin"
  mount --bind "$2" "$1/bin"
  cp -R "$3/examples/deploy/systemd" "$1/units"
  shift 3
done
mkdir -p tools
cp "${0%/*}"/{docker,systemctl,systemd-run} tools/
ip link set lo up
ip address add 10.0.0.1/32 dev lo
for dir in /etc /run /srv /usr/lib/systemd /usr/local/sbin /usr/sbin /var/cache /var/lib; do mount -t tmpfs none $dir; done
mkdir -p /etc/{dona,ssl/certs} /run/{logs,systemd/system,units} /usr/lib/systemd/system
mount --bind logs /run/logs
echo "127.0.0.1 localhost shop.test www.shop.test blog.test wiki.test" >/etc/hosts
export PATH=/usr/sbin:$PATH

# The namespace has one user, who stands for all.
tool() { printf '#!/bin/bash\n%s\n' "$2" >"/usr/sbin/$1"; chmod +x "/usr/sbin/$1"; }
tool useradd :
tool chown :
tool getent '[[ $2 = root || $2 = docker ]] && echo "$2:x:0:0"'
tool id 'if [[ $1 = -G ]]; then echo 0; else exec /usr/bin/id "$@"; fi'
tool runuser 'exec "${@:4}"'
tool install 'while (($#)); do if [[ $1 = -[og] ]]; then shift; else args+=("$1"); fi; shift; done; exec /usr/bin/install "${args[@]}"'
cp tools/* /usr/sbin/
ln -s /usr/sbin/docker /usr/local/sbin/ # where dona setup looks first
ln -s "$work/current/bin/site" /usr/sbin/

install_package() {
  ln -sf "$work/$1"/bin/{dona,dona-host} /usr/sbin/
  cp "$1"/units/*.service /usr/lib/systemd/system/
  [ -e /etc/dona/clients.env ] || cp "$1/units/clients.env" /etc/dona/
}

# listen_without_socket makes the proxy open its own port, because the systemctl script passes no sockets.
listen_without_socket() {
  mkdir -p /etc/systemd/system/dona-proxy.service.d
  echo 'ExecStart=/usr/bin/dona proxy --listen 127.0.0.1:8080 $PROXY_ARGS' >/etc/systemd/system/dona-proxy.service.d/listen.conf
}

# archive_machine UNIT stops that unit, the proxy and the host, and writes archive.tar.gz.
archive_machine() {
  local unit
  for unit in "$1" dona-proxy dona-host; do systemctl stop "$unit.service"; done
  rm -r /var/lib/{dona/admin,dona-proxy/identity,web/identity} # they would expire
  tar -czf archive.tar.gz -C / etc/dona etc/systemd srv var/lib
}

# await_response TEXT CURL-ARGUMENT... waits for that response.
await_response() {
  local deadline=$((SECONDS + 90)) body
  until body=$(curl -sS --noproxy '*' "${@:2}" 2>&1) && [ "$body" = "$1" ]; do
    ((SECONDS < deadline)) || fail "${!#} responds with '$body', want '$1'"
    sleep 0.2
  done
}

# await_job TEXT waits until that is the last line that the worker of ship-save.sh has written.
await_job() {
  local deadline=$((SECONDS + 90)) job
  until job=$(tail -n 1 /srv/web/.persist/media+uploads/jobs 2>&1) && [ "$job" = "$1" ]; do
    ((SECONDS < deadline)) || fail "the worker's last job is '$job', want '$1'"
    sleep 0.2
  done
}
