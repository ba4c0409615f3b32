#!/usr/bin/env bash
# Usage: upgrade.sh MACHINE-ARGUMENT...
#
# Sets up a website with the released programs, and upgrades it.
set -euo pipefail
mkdir tools
cp "$(command -v pebble)" tools/
. "${0%/*}/machine.sh"

release() {
  mkdir "/srv/web/$1"
  printf '#!/bin/sh\nexec %s/current/bin/site -variant "%s $GREETING"\n' "$work" "$1" >"/srv/web/$1/serve"
  chmod +x "/srv/web/$1/serve"
  systemctl start "web@$1.service"
}

# expect_response DOMAIN TEXT waits for that response.
expect_response() { await_response "$2" --cacert roots.pem "https://$1"; }

# expect_site TEXT is that for the first site, and requires the certificate of its first response.
expect_site() {
  local certificate
  expect_response shop.test "$1"
  certificate=$(openssl s_client -connect shop.test:443 </dev/null 2>/dev/null | openssl x509 -noout -fingerprint)
  [ "$certificate" = "${first_certificate:=$certificate}" ] || fail "the certificate has changed"
  expect_response wiki.test wiki
}

openssl req -config <(printf '[req]\ndistinguished_name=req\n') -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
  -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout ca.key -out ca.pem 2>logs/openssl
cp ca.pem /etc/ssl/certs/ca-certificates.crt
echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
  "certificate": "ca.pem", "privateKey": "ca.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json >logs/pebble 2>&1 &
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
mkdir -p /srv/wiki/v1
dona setup wiki --domain wiki.test --start v1 -- "$work/current/bin/site" -variant wiki
expect_site "v1 hello"
cat /etc/dona/*.env >edited.env
kill -STOP $pebble # so that only the stored certificate can work

echo "== Restart with the current programs"
install_package current
systemctl restart dona-host.service
systemctl restart dona-proxy.service
systemctl restart web@v1.service
systemctl restart wiki@v1.service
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
[[ $(dona export web) = *"rehearse: true"* ]] || fail "the upgrade has turned off the rehearsal"

echo "== Join a second machine with the release's invitation"
unshare --mount bash -ec '
  for dir in /etc/dona /etc/systemd/system /var/lib; do mount -t tmpfs none $dir; done
  dona setup web --join "$0"
  grep -F "10.0.0.1:7600" /etc/dona/web.env
  grep -F "./serve" /etc/dona/web.env' "$invitation"
