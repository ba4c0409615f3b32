#!/bin/bash
# Runs in a machine of machine.sh, which has the files of download-engine.sh in /mnt/engine.
# It starts Docker, a registry at registry.example.com:5000 on loopback, and sshd for a new key of root.
set -eu
grep -qz '^container=test$' /proc/1/environ || { echo 'this is not a test machine' >&2; exit 1; }

rm -f /usr/local/bin/docker # the units would prefer it to Debian's client
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
DEBIAN_FRONTEND=noninteractive dpkg --install --force-unsafe-io --no-triggers /mnt/engine/*.deb >/dev/null
install -D /mnt/engine/docker-compose /usr/local/lib/docker/cli-plugins/docker-compose

echo '{"data-root": "/mnt/docker"}' >/etc/docker/daemon.json # an overlay cannot be on another
echo '127.0.0.2 registry.example.com' >>/etc/hosts
cat >/etc/docker/registry/config.yml <<'END'
version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: /var/lib/docker-registry}}
http: {addr: "127.0.0.2:5000"}
END

rm -rf /root/.ssh /root/.docker # hides the logins of the real machine
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp /root/.ssh/{id_ed25519.pub,authorized_keys}
echo "example.com $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts

systemctl enable --now containerd docker docker-registry ssh
