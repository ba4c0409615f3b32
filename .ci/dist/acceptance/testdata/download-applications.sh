#!/bin/sh
# download-applications.sh DIR saves the packages of cron and RQ, which are installed only inside
# the machines, and builds the Next.js site unless its source is unchanged.
set -eu
testdata=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$1/packages/partial"
cd "$1"
apt-get install -y -qq --download-only --reinstall --no-install-recommends -o "Dir::Cache::archives=$PWD/packages" cron python3-rq

source=$(cd "$testdata/gallery" && find . -type f | sort | xargs cat | cksum)
[ "$(cat built 2>/dev/null)" != "$source" ] || exit 0
rm -rf gallery
cp -r "$testdata/gallery" .
cd gallery
npm install --prefer-offline --ignore-scripts --no-fund --no-audit
mkdir public
node -e 'require("sharp")({create: {width: 1280, height: 960, channels: 3, background: "teal"}}).toFile("public/photo.png")'
NEXT_TELEMETRY_DISABLED=1 npm run build
echo "$source" >../built
