#!/bin/sh
# download-engine.sh DIR saves what engine.sh installs in a machine, and actionlint. Nothing is
# installed outside the machines, so no engine or SSH server starts there.
set -eu
testdata=$(cd "$(dirname "$0")" && pwd)
tools=$("$testdata/../../../../internal/testing/e2e/apps/testdata/install" conda actionlint docker-compose)
mkdir -p "$1/partial"
cd "$1"
cp -uL "$tools/bin/actionlint" "$(find "$tools" -type f -name docker-compose | head -1)" .
download() {
  apt-get install -y -qq --download-only --no-install-recommends -o "Dir::Cache::archives=$PWD" \
    busybox-static docker-registry docker.io iptables openssh-server
}
download || { apt-get update -qq && download; }
