#!/bin/sh
# download.sh DIR saves what the Express and Django sites require to build offline. The wheels are
# packed from conda-forge's packages, which the other tests of real applications also use.
set -eu
sites=$(cd "$(dirname "$0")" && pwd)
python=$("$sites/../../../../internal/testing/e2e/apps/testdata/install" conda python=3.11 django=4.2.25 gunicorn=23.0.0 whitenoise=6.6.0)
mkdir -p "$1/wheels"
cd "$1"
for package in asgiref django sqlparse whitenoise; do
  [ -z "$(find wheels -name "$package-*")" ] || continue
  rm -rf unpacked
  mkdir unpacked
  (cd "$python/lib/python3.11/site-packages" && tar -c --exclude=__pycache__ "$package" "$package"-*.dist-info) | tar -xC unpacked
  "$python/bin/python" -m wheel pack --dest-dir wheels unpacked
done
cp "$sites/express/package.json" .
for command in install ci; do # they cache different metadata
  npm $command --prefer-offline --ignore-scripts --no-fund --no-audit --cache npm
done
