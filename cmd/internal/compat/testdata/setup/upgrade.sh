#!/usr/bin/env bash
# Usage: upgrade.sh RELEASED-BIN RELEASED-SOURCE CURRENT-BIN CURRENT-SOURCE SEVERAL-SITES
#
# Sets up a website with the released programs, and upgrades it. Run it in an empty directory, as
# PID 1 of new user, mount and network namespaces: it covers /etc and other system directories.
# SEVERAL-SITES is true if the release supports a second site and rehearsals, and otherwise false.
set -euo pipefail
[ $$ = 1 ] || { echo "This script must run in private namespaces." >&2; exit 1; }
work=$PWD several_sites=$5

fail() { echo "FAIL: $*"; exit 1; }

# The arguments may be under the directories that are covered next.
for version in released current; do
  mkdir -p $version/bin
  mount --bind "$1" $version/bin
  cp -R "$2/examples/deploy/systemd" $version/units
  shift 2
done
mkdir tools
cp "${0%/*}/systemctl" "$(command -v pebble)" tools/
ip link set lo up
ip address add 10.0.0.1/32 dev lo
for dir in /etc /run /srv /usr/lib/systemd /usr/sbin /var/cache /var/lib; do mount -t tmpfs none $dir; done
mkdir -p /etc/{dona,ssl/certs} /run/{logs,systemd/system,units} /usr/lib/systemd/system
mount --bind logs /run/logs
echo "127.0.0.1 localhost shop.test www.shop.test blog.test wiki.test" >/etc/hosts
export PATH=/usr/sbin:$PATH

# The namespace has one user, who stands for all.
tool() { printf '#!/bin/bash\n%s\n' "$2" >"/usr/sbin/$1"; chmod +x "/usr/sbin/$1"; }
tool useradd :
tool chown :
tool runuser 'exec "${@:4}"'
tool install 'while (($#)); do if [[ $1 = -[og] ]]; then shift; else args+=("$1"); fi; shift; done; exec /usr/bin/install "${args[@]}"'
cp tools/systemctl /usr/sbin/

install_package() {
  ln -sf "$work/$1"/bin/{dona,dona-host} /usr/sbin/
  cp "$1"/units/*.service /usr/lib/systemd/system/
  [ -e /etc/dona/clients.env ] || cp "$1/units/clients.env" /etc/dona/
}

release() {
  mkdir "/srv/web/$1"
  printf '#!/bin/sh\nexec %s/current/bin/site -variant "%s $GREETING"\n' "$work" "$1" >"/srv/web/$1/serve"
  chmod +x "/srv/web/$1/serve"
  systemctl start "web@$1.service"
}

# expect_response DOMAIN TEXT waits for that response.
expect_response() {
  local deadline=$((SECONDS + 90)) body
  until body=$(curl -sS --noproxy '*' --cacert roots.pem "https://$1" 2>&1) && [ "$body" = "$2" ]; do
    ((SECONDS < deadline)) || fail "$1 responds with '$body', want '$2'"
    sleep 0.2
  done
}

# expect_site TEXT is that for the first site, and requires the certificate of its first response.
expect_site() {
  local certificate
  expect_response shop.test "$1"
  certificate=$(openssl s_client -connect shop.test:443 </dev/null 2>/dev/null | openssl x509 -noout -fingerprint)
  [ "$certificate" = "${first_certificate:=$certificate}" ] || fail "the certificate has changed"
  if $several_sites; then expect_response wiki.test wiki; fi
}

openssl req -config <(printf '[req]\ndistinguished_name=req\n') -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
  -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout ca.key -out ca.pem 2>logs/openssl
cp ca.pem /etc/ssl/certs/ca-certificates.crt
echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
  "certificate": "ca.pem", "privateKey": "ca.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 tools/pebble -config pebble.json >logs/pebble 2>&1 &
pebble=$!
curl -fsS --noproxy '*' --retry 60 --retry-delay 1 --retry-connrefused --cacert ca.pem -o roots.pem https://127.0.0.1:15000/roots/0

echo "== Set up the site with the release"
install_package released
dona setup web --domain shop.test --acme-url https://127.0.0.1:14000/dir --health /up --advertise 10.0.0.1 --invite --json -- ./serve >setup.json
invitation=$(grep -o 'donajoin_[^"]*' setup.json)
echo GREETING=hello >>/etc/dona/web.env
sed -i 's/--sticky/& --metrics-listen 127.0.0.1:9100/' /etc/dona/dona-proxy.env
systemctl restart dona-proxy.service
release v1
if $several_sites; then
  mkdir -p /srv/wiki/v1
  dona setup wiki --domain wiki.test --start v1 -- "$work/current/bin/site" -variant wiki
fi
expect_site "v1 hello"
cat /etc/dona/*.env >edited.env
kill -STOP $pebble # so that only the stored certificate can work

echo "== Restart with the current programs"
install_package current
systemctl restart dona-host.service
systemctl restart dona-proxy.service
systemctl restart web@v1.service
if $several_sites; then systemctl restart wiki@v1.service; fi
expect_site "v1 hello"
dona store check

echo "== Repeat the setup without flags"
dona setup web
expect_site "v1 hello"
cat /etc/dona/*.env | diff edited.env - || fail "the edited files have changed"
kept=$(find /etc -name '*.new')
[ -z "$kept" ] || fail "files of the release count as edited: $kept"
for setting in shop.test 127.0.0.1:14000/dir /up 10.0.0.1 ./serve; do
  grep -qF "$setting\"" /etc/dona/setup.json || fail "the setting $setting is lost"
done

echo "== Add a site and a domain, and change the command"
kill -CONT $pebble
proxy=$(cat /run/units/dona-proxy.service)
mkdir -p /srv/blog/v1
dona setup blog --domain blog.test --start v1 -- "$work/current/bin/site" -variant blog
dona setup web --domain shop.test --domain www.shop.test -- ./serve now
expect_response blog.test blog
expect_response www.shop.test "v1 hello"
[ "$proxy" = "$(cat /run/units/dona-proxy.service)" ] || fail "the proxy has restarted"
curl -fsS --noproxy '*' http://127.0.0.1:9100/metrics | grep 'domain="blog.test"'
! grep COMMAND /etc/dona/web.env || fail "the old command overrides the new one"

echo "== Release another version"
release v2
until dona rollout promote web --all 2>/dev/null; do sleep 0.2; done
expect_site "v2 hello"
rehearses=false
if [[ $(dona export web) = *"rehearse: true"* ]]; then rehearses=true; fi
[ $rehearses = "$several_sites" ] || fail "the upgrade has changed rehearse to $rehearses"

echo "== Join a second machine with the release's invitation"
unshare --mount bash -ec '
  for dir in /etc/dona /etc/systemd/system /var/lib; do mount -t tmpfs none $dir; done
  dona setup web --join "$0"
  grep -F "10.0.0.1:7600" /etc/dona/web.env
  grep -F "./serve" /etc/dona/web.env' "$invitation"
